package measure

import (
	"cmp"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// This file finds the work that more replicas would not do.

// minFailedPods is how many new pods must have failed until the next one is expected to. One may fail by chance, as on a bad node.
const minFailedPods = 2

const (
	// crashPatience is how long a new pod may keep crashing before it has failed. Many exit a few times until a sidecar or a database is there.
	crashPatience = time.Minute
	// An attempt is loading once it has run for loadingFactor times the longest one that has crashed, and for minLoadingTime.
	loadingFactor  = 2
	minLoadingTime = 10 * time.Second
)

// startFailures decides whether no pod can start. It remembers crashes, because each new attempt clears Pod.Failure.
type startFailures struct {
	pods        map[string]podStart // by name
	cannotStart bool
}

type podStart struct {
	// scheduled is when the pod was first seen with a node, or zero.
	scheduled         time.Time
	hasServed, failed bool
	// crashingSince is when it was first seen down after a crash. attempt is how long its present process has run, and
	// longestCrashed the longest that an earlier one has.
	crashingSince           time.Time
	attempt, longestCrashed time.Duration
}

// observe reports whether no pod can start: none serves or is still loading, and several have failed, or all.
// One that has had a node for timeout has failed, too, unless its startup probes allow it more.
func (s *startFailures) observe(now time.Time, pods []*fleet.Pod, timeout time.Duration) (cannotStart bool) {
	before := s.pods
	s.pods = nil
	var all, working, failed, crashed int
	for _, p := range pods {
		if p.State() == fleet.PodStopping {
			continue
		}
		start := before[p.Info().Name].observe(now, p, timeout)
		if s.pods == nil {
			s.pods = map[string]podStart{}
		}
		s.pods[p.Info().Name] = start
		all++
		switch {
		case start.failed && start.hasServed: // a request may have caused that, and a new pod would start
			crashed++
		case start.failed:
			failed++
		case !start.scheduled.IsZero():
			working++
		}
	}
	switch {
	case working > 0, failed+crashed == 0:
		s.cannotStart = false
	case failed >= min(minFailedPods, all):
		s.cannotStart = true
	}
	return s.cannotStart
}

func (s podStart) observe(now time.Time, p *fleet.Pod, timeout time.Duration) podStart {
	info := p.Info()
	if p.State() == fleet.PodStarted {
		return podStart{scheduled: now, hasServed: true}
	}
	if s.scheduled.IsZero() && !info.Unscheduled {
		s.scheduled = now
	}
	hangs := !s.scheduled.IsZero() && now.Sub(s.scheduled) >= timeout && !now.Before(info.StartupDeadline)
	s.observeAttempt(now, info)
	if info.LastExit == "" {
		s.failed = info.Failure != "" || hangs
	} else {
		s.failed = s.keepsCrashing(now) || hangs
	}
	s.hasServed = s.hasServed || info.Crashes.Count > 0
	return s
}

func (s *podStart) observeAttempt(now time.Time, info *function.Pod) {
	var attempt time.Duration
	if info.Failure == "" && !info.RunningSince.IsZero() {
		attempt = now.Sub(info.RunningSince)
	}
	if attempt < s.attempt {
		s.longestCrashed = max(s.longestCrashed, s.attempt)
	}
	s.attempt = attempt
	if s.crashingSince.IsZero() && info.Failure != "" && info.LastExit != "" {
		s.crashingSince = now
	}
}

func (s *podStart) keepsCrashing(now time.Time) bool {
	isLoading := s.attempt >= max(minLoadingTime, loadingFactor*s.longestCrashed)
	return !s.crashingSince.IsZero() && now.Sub(s.crashingSince) >= crashPatience && !isLoading
}

// findStall sets Demand.Stalled.
func (c *reading) findStall() {
	d := &c.Demand
	lacksDependency := slices.ContainsFunc(c.Gateways, func(g GatewayDemand) bool { return g.Demand.DependencyDown })
	forwards := slices.ContainsFunc(c.Gateways, func(g GatewayDemand) bool { return g.Demand.Running > 0 })
	switch {
	case c.next.startFailures.observe(c.Now, c.Pods, cmp.Or(c.Function.FailedVersion.Deadline, policy.StartTimeout)):
		d.Stalled = policy.StallCannotStart
		d.Failing = true
	case lacksDependency && !forwards:
		d.Stalled = policy.StallDependency
	}
}

// isStuckFromStart reports whether a pod holds only abandoned requests, and has never answered one of a gateway. A pod that
// completes its abandoned requests has helped, because the sender of a webhook may leave long before its job ends.
func (c *reading) isStuckFromStart(r *podReading) bool {
	if r.counters.Abandoned < max(1, r.counters.InFlight) || r.counters.AbandonedCompleted > 0 {
		return false
	}
	return !slices.ContainsFunc(c.Gateways, func(g GatewayDemand) bool {
		return !g.Demand.Pods[r.pod.Info().Name].LastSuccess.IsZero()
	})
}
