package local

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The gateway holds requests until the dependencies of their function have started. A direct client goes around it, so
// a sleeper that is admitted waits for them too. The caller holds the Provider's mu.

// resumeSleeperAfterDependencies lets a sleeper run. After its hold timeout, it runs without them, as it would
// without weir. During the shutdown, none is started.
func (s *memoryReservation) resumeSleeperAfterDependencies(now time.Time) {
	w := s.replica.workload
	missing, isMissing := w.missingDependency()
	if !isMissing || s.replica.isStopRequested() || !w.provider.running || now.Sub(s.admitted) >= s.requestHoldTimeout() {
		s.admission.endDependencyWait()
		s.session.send(contract.ControlMessage{Kind: contract.ControlAdmit})
		return
	}
	s.admission.beginDependencyWait()
	if s.replica.sleep.hibernates { // the autoscaler starts the dependencies of a function that is awake
		s.replica.sleep = sleepState{kept: true, message: "wakes when its dependency " + missing.String() + " has started"}
		w.publish()
	}
}

// missingDependency returns a dependency that has yet to start.
func (w *workload) missingDependency() (_ function.Ref, found bool) {
	isThis := func(e *fleet.Entry) bool { return e.Function().Ref == w.def.ref }
	for _, ref := range w.def.spec.DependsOn {
		e := w.provider.fleet.Get(ref)
		ignored := !slices.ContainsFunc(w.provider.fleet.Dependencies().Dependents[ref], isThis)
		if e != nil && !ignored && !e.Function().Spec.Stopped && e.StartedPodCount() == 0 {
			return ref, true
		}
	}
	return function.Ref{}, false
}

// hasWaitingDependent reports whether a sleeper waits for w in order to wake.
func (w *workload) hasWaitingDependent() bool {
	return slices.ContainsFunc(w.provider.scheduler.reservations, func(s *memoryReservation) bool {
		return s.admission.awaitsDependency() && slices.Contains(s.replica.workload.selfAndDependencies(), w)
	})
}

// selfAndDependencies returns w and all functions that run while it does.
func (w *workload) selfAndDependencies() []*workload {
	return reachable(w, w.provider.functions, func(w *workload) []function.Ref { return w.def.spec.DependsOn })
}

// resolveDependencies sets the needs of each definition. In a cycle, it ignores the same dependency as the Fleet.
func (r *stackDefinitions) resolveDependencies() {
	byRef, specs := map[function.Ref]*functionDefinition{}, map[function.Ref]*function.Spec{}
	for _, d := range r.functions {
		byRef[d.ref], specs[d.ref] = d, &d.spec
	}
	ignored := function.CheckDependencies(specs)
	edges := func(d *functionDefinition) []function.Ref {
		return slices.DeleteFunc(slices.Clone(d.spec.DependsOn), func(to function.Ref) bool {
			_, is := ignored[function.DependencyEdge{From: d.ref, To: to}]
			return is
		})
	}
	for _, d := range r.functions {
		for _, needed := range reachable(d, byRef, edges)[1:] {
			d.needs = append(d.needs, needed.ref)
		}
	}
}

// reachable returns first, and all that its edges lead to.
func reachable[T comparable](first T, byRef map[function.Ref]T, edges func(T) []function.Ref) []T {
	all := []T{first}
	for i := 0; i < len(all); i++ {
		for _, ref := range edges(all[i]) {
			if next, ok := byRef[ref]; ok && !slices.Contains(all, next) {
				all = append(all, next)
			}
		}
	}
	return all
}

// dependencyMemory returns capacity.Replica.Dependencies. A sleeper that stops wakes those that hibernate, but starts none.
func (s *memoryReservation) dependencyMemory() (bytes int64) {
	if s.phase != capacity.PhaseAsleep {
		return 0
	}
	var lingering []*workload
	all := s.replica.workload.selfAndDependencies()
	for _, r := range s.scheduler.provider.retired {
		if slices.Contains(r.stopsAfter, s.replica) {
			lingering = append(lingering, r.workload)
			if !slices.Contains(all, r.workload) {
				all = append(all, r.workload)
			}
		}
	}
	for _, other := range all[1:] {
		if !other.isAwake() && (other.hasProcess() || slices.Contains(lingering, other) || !s.replica.isStopRequested()) {
			bytes += max(0, other.memory.peak-other.usedMemory())
		}
	}
	return bytes
}
