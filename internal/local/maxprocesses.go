package local

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// A function never has more processes than its maximum, including those that are still stopping. So with a
// maximum of one, a program has saved its files before its next copy reads them.

// maxReplicas returns how many replicas Scale may request.
func (w *workload) maxReplicas() int {
	if w.def.Port.AllowsOnlyOneReplica() {
		return 1
	}
	return w.def.Spec.Max
}

// spec returns the specification of the function, with the maximum for the autoscaler.
func (w *workload) spec() function.Spec {
	spec := w.def.Spec
	spec.Max = w.maxReplicas()
	if w.def.OneCopy {
		spec.Max = min(spec.Max, max(1, w.want))
	}
	spec.Min, spec.AtStart = min(spec.Min, spec.Max), min(spec.AtStart, spec.Max)
	return spec
}

// maxProcesses returns how many replicas may have a process, including those that are stopping.
func (w *workload) maxProcesses() int {
	if w.def.Source.BuildPort && !w.def.OneCopy { // only the port limits it, so an old build serves until the new one is ready
		return w.def.Spec.Max
	}
	return w.spec().Max
}

// blockingReplica returns a replica whose process keeps r from starting one, or nil. It prefers one that is stopping.
func (r *replica) blockingReplica() (found *replica) {
	started := r.workload.provider.started
	if r.stopping || slices.Contains(started, r) {
		return nil
	}
	same := func(other *replica) bool {
		isOwn := other.def.Ref == r.def.Ref && !other.stay.leftItsPlace
		return isOwn || r.mayBeRenamed(other)
	}
	free := r.workload.maxProcesses()
	for _, other := range started {
		if same(other) {
			free--
		}
	}
	for _, other := range started {
		takesLastPlace := free <= 0 && same(other)
		blocks := takesLastPlace || r.mayNeedPortOf(other) || r.mustStartAfter(other) || r.needsFilesOf(other)
		if blocks && (found == nil || other.isRetired()) {
			found = other
		}
	}
	return found
}

// mayBeRenamed reports whether r may belong to the function of old, which a reload has removed. The same edit may have
// changed its variables or its command, so a new server with one copy waits for each removed one with the same files.
func (r *replica) mayBeRenamed(old *replica) bool {
	if !old.workload.deleted {
		return false
	}
	d, before := r.def, old.def
	sameHandler := d.Files != nil && d.Source.Handler == before.Source.Handler
	samePlace := d.Directory == before.Directory || sameHandler
	sameCommand := d.Info.EnvProcess == before.Info.EnvProcess
	mayBeSameProgram := sameCommand || d.OneCopy && before.Server
	isNew := r.workload.created.After(old.created)
	return d.SameProcess(before) || isNew && samePlace && mayBeSameProgram
}

// blockingReplica returns the stopping replica that the function's requests wait for, or nil.
func (w *workload) blockingReplica() (found *replica) {
	for _, r := range w.active {
		other := r.blockingReplica()
		if other == nil {
			return nil
		}
		if other.isRetired() {
			found = other
		}
	}
	return found
}

// awaitProcessSlot waits until the replica may start a process, and returns false if it is stopped before.
// Call releaseProcessSlot when all processes have ended. Both take the lock themselves.
func (p *Provider) awaitProcessSlot(r *replica) (acquired bool) {
	p.stopOldVersionWithFiles(r)
	p.mu.Lock()
	defer p.mu.Unlock()
	for r.blockingReplica() != nil {
		p.changed.Wait()
	}
	if !r.stopping {
		p.started = append(p.started, r)
	}
	return !r.stopping
}

func (p *Provider) releaseProcessSlot(r *replica) (stopping bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.started = slices.DeleteFunc(p.started, func(other *replica) bool { return other == r })
	r.run.live = live{}
	r.workload.describeForRoom()
	r.room.Release()
	p.stopUnneededReplicas()
	p.changed.Broadcast()
	return r.stopping
}
