package room

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// Replicas stop after their dependents, and sleepers wake in order to save. Both need memory while others wait for it.

// awaitsPendingStop reports whether s, for which memory is short, waits for that of a lingering replica. One that others
// need cannot, because the lingering one may be waiting for them.
func (s *reservation) awaitsPendingStop() bool {
	needed := s.replica.IsRetired || s.replica.hasStoppingDependent() || len(s.scheduler.uses[s.replica.Def.Ref].NeededBy) > 0
	return !needed && slices.ContainsFunc(s.scheduler.Retired, func(r *Replica) bool { return len(r.StopsAfter) > 0 && r.isAwake() })
}

// stopDependenciesEarlyFor is the exception to the order of stops. A stopping sleeper that cannot fit would be killed before it saves
// anything, so a replica that lingers only for sleepers stops first, if possible a dependency of this one. It returns
// true if one does.
func (sc *Scheduler) stopDependenciesEarlyFor(s *reservation) (anyStopped bool) {
	if free, swap, _ := sc.headroom.Read(); !s.replica.stopping || s.stored <= free+swap {
		return false
	}
	var found *Replica
	for _, r := range sc.Retired {
		if r.isStopPending() && r.isAwake() && !r.FinishesCalls && !slices.ContainsFunc(r.StopsAfter, (*Replica).isAwake) && (found == nil || s.replica.dependsOn(r)) {
			found = r
		}
	}
	if found != nil {
		sc.cfg.Event(found.Def.Ref, function.Event{Warning: true, Reason: "NoRoom", Message: found.Name + " stops before its dependents, because " +
			s.replica.Name + " needs its memory to wake and stop. They cannot save data to it. To avoid this, add memory"})
		sc.order(Order{Kind: StopNow, Replica: found})
	}
	return found != nil
}

// requeueStoppingSleeper moves a stopping sleeper to the end of the queue if it hardly fits with its dependencies, while those
// of another one are awake. That one frees their memory when it ends. It returns true if s has to wait.
func (s *reservation) requeueStoppingSleeper(free int64) (mustWait bool) {
	if need := s.dependencyMemory(); !s.replica.stopping || need == 0 || s.stored+need <= free/2 {
		return false
	}
	canSave := func(r *Replica) bool {
		return r.stopping && r.reservation != nil && r.reservation.dependencyMemory() == 0
	}
	if !slices.ContainsFunc(s.scheduler.Retired, func(r *Replica) bool { return r.isAwake() && slices.ContainsFunc(r.StopsAfter, canSave) }) {
		return false
	}
	s.scheduler.reservations = append(slices.DeleteFunc(s.scheduler.reservations, s.is), s)
	return true
}
