package policy

import "time"

// startTimeout is how long a function without requests waits for its first pod before it is scaled
// to zero, unless zero-after is longer. It is enough for a new node, a large image and a model.
const startTimeout = time.Hour

// awaitsFirstPod reports whether the function waits for its first pod. With ZeroBlocked it keeps its
// pods anyway, and its owner is told so after zero-after.
func (d *Demand) awaitsFirstPod() bool {
	return d.Replicas > 0 && d.Started <= 0 && !d.Failing && !d.ZeroBlocked
}

// firstPodState makes the idle time begin when the first pod has started.
type firstPodState struct {
	// awaited: no pod had started at the last evaluation.
	awaited bool
	// startedAt is when the idle time last began for this reason, or 0.
	startedAt time.Duration
}

// observeFirstPod begins the idle time again if the first pod has started. It does so only once
// after each activity, or a pod that restarts often would never be idle.
func (s *State) observeFirstPod(d *Demand) {
	p := &s.firstPod
	if p.awaited && d.Started > 0 && (p.startedAt == 0 || s.idle.since > p.startedAt) {
		s.idle.since, p.startedAt = s.at, s.at
	}
	p.awaited = d.Started <= 0
}
