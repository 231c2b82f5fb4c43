package local

import (
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/stoptime"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// One rule orders all stops: a replica gets its signal after its stopping dependents have ended, because they may need
// it to save their data. Until then it lingers: it no longer counts as a replica of its function, but serves and wakes
// as before. It also lingers for its own calls; see draining.go.

// retirement is zero for an active replica.
type retirement struct {
	retiredAt time.Time
	drain     drainState
	stay      stayState
	// lingersFor is the last result of lingerCause.
	lingersFor string
	// notedWait is true once noteWaitForFiles has told that.
	notedWait bool
	// lastCall is when it last had an asynchronous call, and lastEarlyRequest a request from before retiredAt.
	lastCall, lastEarlyRequest time.Time
	// stopsAfter are the dependents for which it lingers. hadDependents stays true when they have ended.
	stopsAfter    []*replica
	hadDependents bool
}

// retire lets a replica stop as soon as the rule allows.
func (p *Provider) retire(r *replica) {
	w := r.workload
	if r.hasServed() || r.isStarted() {
		r.recordWorking()
	}
	r.retiredAt = time.Now()
	w.active = slices.DeleteFunc(w.active, func(other *replica) bool { return other == r })
	w.retired = append(w.retired, r)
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

func (r *replica) isRetired() bool { return !r.retiredAt.IsZero() }

func (r *replica) isStopPending() bool { return r.isRetired() && !r.stopping }

func (r *replica) dependsOn(other *replica) bool { return slices.Contains(r.needs, other.def.Ref) }

// orderStopAfter lets r wait for other if that is a dependent. The wait is limited: each dependent is killed after its calls and its grace,
// later ones do not count, and neither does one that closes a cycle, as it can after a reload has reversed a dependency.
func (r *replica) orderStopAfter(other *replica) {
	if r.isStopPending() && other.dependsOn(r) && !other.created.After(r.retiredAt) && !slices.Contains(other.selfAndDependentsStoppingFirst(), r) {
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
		total += other.def.Grace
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
			p.signalStop(r)
		}
	}
}

// stopOccasion returns why a retired replica stops, which selects the timeline of its fwatchdog.
func (p *Provider) stopOccasion(r *replica) stoptime.Occasion {
	switch {
	case !p.signalBy.IsZero():
		return stoptime.ContainerStops
	case !p.running:
		return stoptime.WeirStops
	case r.def.Server && r.isOnlyCopyBeforeNewVersion():
		return stoptime.Handover
	case r.workload.deleted || r.isOutdated():
		return stoptime.Reload
	}
	return stoptime.Routine
}

// signalStop marks r as stopping in the Fleet, then stops it.
func (p *Provider) signalStop(r *replica) {
	r.stopping = true
	r.stopsAfter = nil
	r.lingersFor = ""
	r.room.OnStop()
	r.workload.publish()
	close(r.stop)
	p.sendStop(r)
	p.changed.Broadcast()
}

// sendStop tells the process of r, if it has one, to stop.
func (p *Provider) sendStop(r *replica) {
	if r.run.process == nil {
		return
	}
	message := contract.ControlMessage{Kind: contract.ControlStop, Text: string(p.stopOccasion(r))}
	if !p.signalBy.IsZero() {
		message.Millis = time.Until(p.signalBy).Milliseconds()
	}
	r.run.process.Send(message)
}

// removeReplica removes a replica that has stopped. It takes the lock itself.
func (p *Provider) removeReplica(r *replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.replicas, r.room)
	p.forgetRetired(r)
}

// forgetRetired ends all waits for a retired replica.
func (p *Provider) forgetRetired(r *replica) {
	isThis := func(other *replica) bool { return other == r }
	r.workload.retired, p.retired = slices.DeleteFunc(r.workload.retired, isThis), slices.DeleteFunc(p.retired, isThis)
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
	if r.def.Ref == old.def.Ref {
		return true
	}
	delaysStop := func(other *replica) bool { return other.finishesCalls() || other.staysForWork() }
	return r.dependsOn(old) && !r.hasStoppingDependent() && !slices.ContainsFunc(old.selfAndDependentsStoppingFirst(), delaysStop)
}

// usageWithPendingStops adds the dependents of lingering replicas to uses, because the gateway forgets what a reload has removed.
func (p *Provider) usageWithPendingStops(uses map[function.Ref]autoscaler.Usage) map[function.Ref]autoscaler.Usage {
	if !slices.ContainsFunc(p.retired, (*replica).isStopPending) {
		return uses
	}
	all := maps.Collect(maps.All(uses))
	for _, r := range p.retired {
		use := all[r.def.Ref]
		for _, other := range r.stopsAfter {
			// Between two functions that exist, an old dependency could make package room follow a cycle.
			if p.functions[r.def.Ref] == nil || p.functions[other.def.Ref] == nil {
				use.NeededBy = append(slices.Clip(use.NeededBy), other.def.Ref)
			}
		}
		all[r.def.Ref] = use
	}
	return all
}
