package autoscaler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// Some rules keep replicas until a user acts, for example in a rollout that is stuck. They protect work or data, but cost
// money. So weir counts the replicas that nothing needs, and reports them if they stay.

// surplusReportDelay is far longer than a scale-down or a usual rollout takes. The chart's alert has the same delay.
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

// surplus returns the state after a decision. The time goes on if only the reason changes.
func (c *demandCollector) surplus(previous surplus, d policy.Decision, draining []string) surplus {
	s := surplus{needed: c.neededReplicas(d, draining)}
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
		s.since = c.now
	}
	return s
}

// neededReplicas adds the pods that are still in use to the replicas for the load: those with sessions, and those that
// finish their last calls.
func (c *demandCollector) neededReplicas(d policy.Decision, draining []string) int {
	finishing := 0
	for _, p := range c.pods {
		name := p.Info().Name
		if slices.Contains(draining, name) && c.callsIn(p) > 0 && c.sessions.left[name] == 0 {
			finishing++
		}
	}
	forLoad := replicasForLoad(d)
	if finishing > 0 { // these drain in steps, so the others still get calls
		forLoad = d.Wanted
	}
	return max(forLoad, c.demand.Sessions.Pods) + finishing
}

// replicasForLoad is where a scale-down would end if nothing prevented it. That includes the minimum, the working hours
// and the windows that keep replicas for a recent load.
func replicasForLoad(d policy.Decision) int {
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

// problem describes a surplus that has lasted for surplusReportDelay. It has no headline, so its Event is repeated only
// by time, however the numbers change.
func (s surplus) problem(d policy.Decision, now time.Time) []replicaProblem {
	if s.replicas == 0 || now.Sub(s.since) < surplusReportDelay {
		return nil
	}
	cause := d.Summary(policy.SummaryContext{}).Headline
	remedy := cmp.Or(d.ZeroBlocker.Remedy, d.DrainAdvice, "remove that cause, and weir scales down")
	switch s.reason {
	case reasonScalingDown:
		cause = "keeps " + format.Replicas(d.From) + " because reductions fail or are undone"
		remedy = "look for the Event ScalingFailed, and for another tool that sets the replicas"
	case policy.ReasonStopped:
		cause = "keeps " + format.Replicas(d.From) + " because asynchronous calls must finish first"
	}
	return []replicaProblem{{
		reason: "SurplusReplicas",
		label:  "Surplus",
		text: fmt.Sprintf("For over %s, the function has held the resources of more replicas than it needs. It needs %d, but %s. Remedy: %s.",
			format.Duration(surplusReportDelay), s.needed, cause, remedy),
	}}
}

// summaryProblem is problem for the summary, whose headline it only extends.
func (s surplus) summaryProblem(d policy.Decision, sc policy.SummaryContext, now time.Time) []replicaProblem {
	problems := s.problem(d, now)
	if len(problems) > 0 {
		problems[0].headline = d.Summary(sc).Headline + "; surplus for over " + format.Duration(surplusReportDelay)
	}
	return problems
}
