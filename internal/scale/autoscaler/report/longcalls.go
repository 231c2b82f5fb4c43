package report

import (
	"cmp"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// callSummary is what a summary tells about asynchronous calls and stops.
type callSummary struct {
	// leavingPods drain or stop, and still have leavingCalls.
	leavingPods, leavingCalls int
	// If setting is not empty, a stopping pod allows calls less time than the longest one has taken. setting then names what
	// the user must raise.
	longest, allowed time.Duration
	setting          string
	// These are the same for a stop of weir itself.
	weirAllows  time.Duration
	weirSetting string
}

func (r *Reporter) summarizeCalls(c *measure.Snapshot) callSummary {
	s := callSummary{longest: c.LongestCall()}
	if s.longest == 0 {
		return s
	}
	if cfg := &r.cfg; s.longest > cfg.CallDrainTime {
		s.weirAllows, s.weirSetting = cfg.CallDrainTime, cfg.CallDrainSetting
	}
	for _, p := range c.Pods {
		if n := c.CallsIn(p); n > 0 && (p.Info().Draining || p.State() == fleet.PodStopping) {
			s.leavingPods, s.leavingCalls = s.leavingPods+1, s.leavingCalls+n
		}
		if allowed, setting := timeForCalls(c, p); p.State() == fleet.PodStarted && allowed > 0 && allowed < cmp.Or(s.allowed, s.longest) {
			s.allowed, s.setting = allowed, setting
		}
	}
	return s
}

// timeForCalls returns how long calls may run at most when a new version replaces a pod, or 0 for no limit, and what raises that.
func timeForCalls(c *measure.Snapshot, p *fleet.Pod) (_ time.Duration, setting string) {
	const gracePeriod = "terminationGracePeriodSeconds"
	counters := c.LatestCounters(p)
	reported := time.Duration(counters.CallDrainSeconds * float64(time.Second))
	switch allowed := cmp.Or(reported, p.Info().GracePeriod); {
	case c.Function.Kind == function.KindProcess:
		return reported, contract.SettingName("shutdown_timeout")
	case c.Function.FromStackFile: // its grace period follows
		return allowed, "shutdown_timeout in the stack file"
	case counters.ByShutdownTimeout, p.Status().Kind == fleet.KindWatchdog && p.Info().StopTime == 0:
		return allowed, "shutdown_timeout and " + gracePeriod
	default:
		return allowed, gracePeriod
	}
}

// longCallsProblem warns that a stop may cut calls short. It is not the summary's headline, because nothing has failed yet.
func (s callSummary) longCallsProblem() (problems []replicaProblem) {
	add := func(reason, label, stopping, cause string, allowed time.Duration, setting string) {
		if setting != "" {
			problems = append(problems, replicaProblem{
				reason: reason, label: label, headline: "long calls need a higher " + setting,
				text: fmt.Sprintf("An asynchronous call has run for %s, but a stopping %s waits only %s. %s would cut such calls, and they would run again. Raise %s.",
					format.Duration(s.longest+time.Second/2), stopping, format.Duration(allowed), cause, setting),
			})
		}
	}
	add("CallsOutlastStop", "Long calls", "replica", "A new version", s.allowed, s.setting)
	add("CallsOutlastUpdate", "Updates", "instance of weir", "An update of weir", s.weirAllows, s.weirSetting)
	return problems
}

func (s callSummary) addTo(m policy.Summary) policy.Summary {
	if s.leavingCalls > 0 {
		m.Add("Draining", fmt.Sprintf("%s will stop after %s", format.Replicas(s.leavingPods), format.Count(s.leavingCalls, "running call")))
	}
	for _, p := range s.longCallsProblem() {
		m.Headline += "; " + p.headline
		m.Add(p.label, p.text)
	}
	return m
}
