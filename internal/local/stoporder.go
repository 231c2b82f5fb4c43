package local

import (
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/stoptime"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// One rule orders all stops: a replica gets its signal after its stopping dependents have ended, because they may need
// it to save their data. Until then it lingers: it no longer counts as a replica of its function, but serves and wakes
// as before. It also lingers for its own calls; see draining.go. The caller holds the Provider's mu.

// stop retires a replica, which then stops as soon as the rule allows.
func (w *workload) stop(r *replica) {
	p := w.provider
	if w.isStarted(r) || p.hasServed(r.def.ref, r.uid) {
		r.recordWorking()
	}
	r.retired = time.Now()
	w.active = slices.DeleteFunc(w.active, func(other *replica) bool { return other == r })
	w.stopping = append(w.stopping, r)
	for _, other := range p.retired {
		r.orderStopAfter(other)
		other.orderStopAfter(r)
	}
	p.retired = append(p.retired, r)
	p.stopUnneededReplicas()
}

// batchStops sends no signal until f has returned, so f may stop replicas in any order.
func (p *Provider) batchStops(f func()) {
	p.collectsStops = true
	f()
	p.collectsStops = false
	p.stopUnneededReplicas()
}

func (r *replica) isStopRequested() bool { return !r.retired.IsZero() }

func (r *replica) isStopPending() bool { return r.isStopRequested() && !r.stopping }

func (r *replica) dependsOn(other *replica) bool { return slices.Contains(r.needs, other.def.ref) }

// orderStopAfter lets r wait for other if that is a dependent. The wait is limited: each dependent is killed after its calls and its grace,
// later ones do not count, and neither does one that closes a cycle, as it can after a reload has reversed a dependency.
func (r *replica) orderStopAfter(other *replica) {
	if r.isStopPending() && other.dependsOn(r) && !other.created.After(r.retired) && !slices.Contains(other.selfAndDependentsStoppingFirst(), r) {
		r.stopsAfter, r.hadDependents = append(r.stopsAfter, other), true
	}
}

// selfAndDependentsStoppingFirst returns r, and all replicas that end before it gets its signal.
func (r *replica) selfAndDependentsStoppingFirst() []*replica {
	all := []*replica{r}
	for i := 0; i < len(all); i++ {
		for _, other := range all[i].stopsAfter {
			if !slices.Contains(all, other) {
				all = append(all, other)
			}
		}
	}
	return all
}

// maxStopDuration returns how long a retired replica may take to end.
func (r *replica) maxStopDuration() (total time.Duration) {
	for _, other := range r.selfAndDependentsStoppingFirst() {
		total += other.def.grace
	}
	return total
}

// stopUnneededReplicas applies the rule. A replica without a process leaves its dependents to its successor, except at the
// shutdown, when there is none.
func (p *Provider) stopUnneededReplicas() {
	if p.collectsStops {
		return
	}
	for _, r := range p.retired {
		if r.isStopPending() && !r.drainCalls() && (len(r.stopsAfter) == 0 || p.running && !r.hasProcess()) {
			r.signalStop()
		}
	}
}

// stopOccasion returns why a retired replica stops, which selects the timeline of its fwatchdog.
func (r *replica) stopOccasion() stoptime.Occasion {
	w, p := r.workload, r.workload.provider
	switch {
	case !p.signalBy.IsZero():
		return stoptime.ContainerStops
	case !p.running:
		return stoptime.WeirStops
	case r.def.server && r.isOnlyCopyBeforeNewVersion():
		return stoptime.Handover
	case w.deleted || !r.def.sameProcess(w.def):
		return stoptime.Reload
	}
	return stoptime.Routine
}

// signalStop marks r as stopping in the Fleet, then stops it.
func (r *replica) signalStop() {
	r.stopping, r.stopsAfter = true, nil
	r.lingersFor = ""
	r.reservation.onStop()
	r.workload.publish()
	close(r.stop)
	r.workload.provider.changed.Broadcast()
}

// removeReplica removes a replica that has stopped. It takes the lock itself.
func (p *Provider) removeReplica(r *replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetRetired(r)
}

// forgetRetired ends all waits for a retired replica.
func (p *Provider) forgetRetired(r *replica) {
	isThis := func(other *replica) bool { return other == r }
	r.workload.stopping, p.retired = slices.DeleteFunc(r.workload.stopping, isThis), slices.DeleteFunc(p.retired, isThis)
	for _, other := range p.retired {
		other.stopsAfter = slices.DeleteFunc(other.stopsAfter, isThis)
	}
	r.workload.publish()
	p.stopUnneededReplicas()
	p.changed.Broadcast()
}

// hasStoppingDependent reports whether a retired replica depends on the function of r.
func (r *replica) hasStoppingDependent() bool {
	return slices.ContainsFunc(r.workload.provider.retired, func(other *replica) bool { return other.dependsOn(r) })
}

// mustStartAfter reports whether r must not start beside old, the last replica of a function, which has had to linger. A
// successor may need its GPU, and a new dependent would connect to a database that is about to stop. That is the lesser
// harm if old's dependents need r in order to end, or if calls or jobs delay the stop.
func (r *replica) mustStartAfter(old *replica) bool {
	if !old.hadDependents || old.workload.hasProcess() {
		return false
	}
	if r.def.ref == old.def.ref {
		return true
	}
	delaysStop := func(other *replica) bool { return other.finishesCalls() || other.staysForWork() }
	return r.dependsOn(old) && !r.hasStoppingDependent() && !slices.ContainsFunc(old.selfAndDependentsStoppingFirst(), delaysStop)
}

// usageWithPendingStops adds the dependents of lingering replicas to uses, because the gateway forgets what a reload has
// removed. It takes the lock itself.
func (p *Provider) usageWithPendingStops(uses map[function.Ref]autoscaler.Usage) map[function.Ref]autoscaler.Usage {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.ContainsFunc(p.retired, (*replica).isStopPending) {
		return uses
	}
	all := maps.Collect(maps.All(uses))
	for _, r := range p.retired {
		use := all[r.def.ref]
		for _, other := range r.stopsAfter {
			// Between two functions that exist, an old dependency could make scheduler.inUse follow a cycle.
			if p.functions[r.def.ref] == nil || p.functions[other.def.ref] == nil {
				use.NeededBy = append(slices.Clip(use.NeededBy), other.def.ref)
			}
		}
		all[r.def.ref] = use
	}
	return all
}

// awaitsPendingStop reports whether s, for which memory is short, waits for that of a lingering replica. One that others
// need cannot, because the lingering one may be waiting for them.
func (s *memoryReservation) awaitsPendingStop() bool {
	needed := s.replica.isStopRequested() || s.replica.hasStoppingDependent() || len(s.scheduler.uses[s.replica.def.ref].NeededBy) > 0
	return !needed && slices.ContainsFunc(s.scheduler.provider.retired, func(r *replica) bool { return len(r.stopsAfter) > 0 && r.isAwake() })
}

// stopDependenciesEarlyFor is the exception to the rule. A stopping sleeper that cannot fit would be killed before it saves
// anything, so a replica that lingers only for sleepers stops first, if possible a dependency of this one. It returns
// true if one does.
func (p *Provider) stopDependenciesEarlyFor(s *memoryReservation) (anyStopped bool) {
	if free, swap, _ := s.scheduler.headroom.Read(); !s.replica.stopping || s.stored <= free+swap {
		return false
	}
	var found *replica
	for _, r := range p.retired {
		if r.isStopPending() && r.isAwake() && !r.finishesCalls() && !slices.ContainsFunc(r.stopsAfter, (*replica).isAwake) && (found == nil || s.replica.dependsOn(r)) {
			found = r
		}
	}
	if found != nil {
		p.Event(found.def.ref, function.Event{Warning: true, Reason: "NoRoom", Message: found.name + " stops before its dependents, because " +
			s.replica.name + " needs its memory to wake and stop. They cannot save data to it. To avoid this, add memory"})
		found.signalStop()
	}
	return found != nil
}

// requeueStoppingSleeper moves a stopping sleeper to the end of the queue if it hardly fits with its dependencies, while those
// of another one are awake. That one frees their memory when it ends. It returns true if s has to wait.
func (s *memoryReservation) requeueStoppingSleeper(free int64) (mustWait bool) {
	if need := s.dependencyMemory(); !s.replica.stopping || need == 0 || s.stored+need <= free/2 {
		return false
	}
	canSave := func(r *replica) bool {
		return r.stopping && r.reservation != nil && r.reservation.dependencyMemory() == 0
	}
	if !slices.ContainsFunc(s.scheduler.provider.retired, func(r *replica) bool { return r.isAwake() && slices.ContainsFunc(r.stopsAfter, canSave) }) {
		return false
	}
	s.scheduler.reservations = append(slices.DeleteFunc(s.scheduler.reservations, s.is), s)
	return true
}
