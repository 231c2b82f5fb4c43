package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// Some rules keep replicas until a user acts, for example in a rollout that is stuck. They protect work or data, but cost
// money. So weir counts the replicas that nothing needs, and reports them if they stay.

// surplusReportDelay is far longer than a scale-down or a usual rollout takes. The chart's alert has the same delay.
// A new leader counts it anew.
const surplusReportDelay = 30 * time.Minute

// reasonScalingDown is the reason of a surplus that weir is removing. It lasts only if the writes fail, or are undone.
const reasonScalingDown policy.Reason = "scaling-down"

// surplus divides the replicas of a function into those that it needs and the others.
type surplus struct {
	needed, replicas int
	// reason says what keeps the replicas, and since is when there were last none. Both are zero without a surplus.
	reason policy.Reason
	since  time.Time
}

// findSurplus returns the state after a decision. The time goes on if only the reason changes.
func findSurplus(c *measure.Snapshot, previous surplus, d policy.Decision, draining []string) surplus {
	s := surplus{needed: neededReplicas(c, d, draining)}
	if d.From <= s.needed {
		return s
	}
	s.replicas = d.From - s.needed
	s.reason = d.Reason
	if d.Replicas < d.From {
		s.reason = reasonScalingDown
	}
	s.since = previous.since
	if previous.replicas == 0 {
		s.since = c.Now
	}
	return s
}

// neededReplicas adds the pods that are still in use to the replicas for the load: those with sessions, and those that
// finish their last calls.
func neededReplicas(c *measure.Snapshot, d policy.Decision, draining []string) int {
	finishing := 0
	for _, p := range c.Pods {
		name := p.Info().Name
		if slices.Contains(draining, name) && c.CallsIn(p) > 0 && c.Sessions.Left[name] == 0 {
			finishing++
		}
	}
	forLoad := endOfScaleDown(d)
	if finishing > 0 { // these drain in steps, so the others still get calls
		forLoad = d.Wanted
	}
	return max(forLoad, c.Demand.Sessions.Pods) + finishing
}

// endOfScaleDown is where a scale-down would end if nothing prevented it. That includes the minimum, the working hours
// and the windows that keep replicas for a recent load.
func endOfScaleDown(d policy.Decision) int {
	switch d.Reason {
	case policy.ReasonZeroBlocked:
		return 0
	case policy.ReasonNoData: // the gateways still know when their last request was
		idle := d.IdleAfter > 0 && d.Idle >= d.IdleAfter
		if idle && !d.Hibernates && !d.Dependents.AnyAwake() {
			return 0
		}
		return d.Min
	}
	return min(d.Wanted, d.ReplicasForNewSessions()) // Wanted is only the next step, which removes at most half
}

func (s surplus) isOverdue(now time.Time) bool {
	return s.replicas > 0 && now.Sub(s.since) >= surplusReportDelay
}

// explain returns what the function keeps and why, and what to do about it.
func (s surplus) explain(d policy.Decision, sc policy.SummaryContext) (cause, remedy string) {
	keeps := "keeps " + format.Replicas(d.From)
	switch s.reason {
	case reasonScalingDown:
		return keeps + " because reductions fail or are undone", "look for the Event ScalingFailed, and for another tool that sets the replicas"
	case policy.ReasonStopped:
		return keeps + " because asynchronous calls must finish first", "wait for the calls, or cancel them"
	}
	return d.Summary(sc).Headline, cmp.Or(d.Remedy(), "remove that cause, and weir scales down")
}

// eventProblem has no headline, so that its Event is repeated only by time, however the numbers change.
func (s surplus) eventProblem(d policy.Decision, now time.Time) []replicaProblem {
	if !s.isOverdue(now) {
		return nil
	}
	cause, remedy := s.explain(d, policy.SummaryContext{})
	return []replicaProblem{{
		reason: "SurplusReplicas",
		text: fmt.Sprintf("For over %s, the function has held the resources of more replicas than it needs. It needs %d, but %s. Remedy: %s.",
			format.Duration(surplusReportDelay), s.needed, cause, remedy),
	}}
}

// summaryProblem is shorter than the Event, because the other rows of the summary have the remedy.
func (s surplus) summaryProblem(d policy.Decision, sc policy.SummaryContext, now time.Time) []replicaProblem {
	if !s.isOverdue(now) {
		return nil
	}
	cause, _ := s.explain(d, sc)
	return []replicaProblem{{
		label:    "Surplus",
		headline: cause + "; surplus for over " + format.Duration(surplusReportDelay),
		text:     fmt.Sprintf("%s more than needed; the surplus began %s ago", format.Replicas(s.replicas), format.Duration(now.Sub(s.since))),
	}}
}
