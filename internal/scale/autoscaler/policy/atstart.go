package policy

import "github.com/weir-run/weir/internal/base/function"

// replicasKeptAtStart returns how many of its replicas a function from SlimFaas keeps whatever its load: those of
// SlimFaas/ReplicasAtStart, until it has been idle for its idle time. It adds none, because they may have been removed to make room.
func (s *State) replicasKeptAtStart(spec *function.Spec, d *Demand) int {
	if !spec.SlimFaas.KeepsAtStart {
		return 0
	}
	if s.idle.known && s.idleFor(s.tick, spec) >= spec.Schedule.IdleTimeout(s.tick, spec.ZeroAfter) {
		return 0
	}
	return min(spec.AtStart, d.Replicas)
}
