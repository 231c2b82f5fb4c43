package policy

import (
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// StartTimeout is how long a function without requests waits for its first pod before it is scaled
// to zero, unless zero-after is longer. It is enough for a new node, a large image and a model.
const StartTimeout = time.Hour

// firstPodState makes the idle time begin when the first pod has started.
type firstPodState struct {
	// awaited: no pod has run since the last activity. A pod that replaces an idle one is not awaited.
	awaited bool
	// startedAt is when the idle time last began for this reason, or 0.
	startedAt time.Duration
	// ranAt is the last evaluation with a started pod, if hasRun.
	ranAt  time.Duration
	hasRun bool
}

// awaitsFirstPod reports whether the function waits for its first pod. With ZeroBlocked it keeps its
// pods anyway, and its owner is told so after zero-after.
func (s *State) awaitsFirstPod(d *Demand) bool {
	return s.firstPod.awaited && d.Replicas > 0 && !d.Failing && !d.ZeroBlocked
}

// firstPodTimeout returns the idle time at which a function gives up on its first pod. idle is the present one.
func (d *Demand) firstPodTimeout(idle time.Duration) time.Duration {
	if d.StartupLeft > 0 {
		return max(StartTimeout, idle+d.StartupLeft)
	}
	return StartTimeout
}

// observeFirstPod begins the idle time again if the first pod has started. It does so only once
// after each activity, or a pod that restarts often would never be idle.
func (s *State) observeFirstPod(d *Demand) {
	p := &s.firstPod
	if d.Started <= 0 {
		p.awaited = !p.hasRun || s.idle.since >= p.ranAt
		return
	}
	isFirstSinceActivity := p.startedAt == 0 || s.idle.since > p.startedAt
	if p.awaited && isFirstSinceActivity {
		s.idle.since = s.at
		p.startedAt = s.at
	}
	p.awaited = false
	p.hasRun = true
	p.ranAt = s.at
}

// startCountdown says how long a function without requests still waits for its first pod, or is empty.
func (d Decision) startCountdown() string {
	idle := format.RoundToSeconds(d.Idle)
	if !d.trace.awaitsFirstPod || d.Dependents.AnyAwake() {
		return ""
	}
	if idle < 2*TickInterval || idle >= d.IdleAfter {
		return ""
	}
	return "scales to zero in " + format.Duration(d.IdleAfter-idle) + " if no replica starts"
}
