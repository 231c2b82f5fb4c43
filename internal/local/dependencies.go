package local

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/room"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The gateway holds requests until the dependencies of their function have started. A direct client goes around it, so
// a sleeper that has got room waits for them too. The caller holds the Provider's mu.

// resume lets a sleeper run. After its hold timeout, it runs without its dependencies, as it would without weir.
func (s *seat) resume(now time.Time) {
	w := s.r.w
	missing, lacks := w.missingDependency()
	s.awaitsDependency = lacks && !s.r.stopping && now.Sub(s.admitted) < s.holdTimeout()
	switch {
	case !s.awaitsDependency:
		s.process.order(contract.Order{Kind: contract.OrderRoom})
	case s.r.sleep.hibernates: // the autoscaler starts the dependencies of a function that is awake
		s.r.sleep = sleepState{kept: true, message: "wakes when its dependency " + missing.String() + " has started"}
		w.publish()
	}
}

// missingDependency returns a dependency that has yet to start.
func (w *workload) missingDependency() (function.Ref, bool) {
	isThis := func(e *fleet.Entry) bool { return e.Function().Ref == w.def.ref }
	for _, ref := range w.def.spec.DependsOn {
		e := w.p.fleet.Get(ref)
		ignored := !slices.ContainsFunc(w.p.fleet.Dependencies().Dependents[ref], isThis)
		if e != nil && !ignored && !e.Function().Spec.Stopped && e.StartedPods() == 0 {
			return ref, true
		}
	}
	return function.Ref{}, false
}

// needOfDependencies returns room.Replica.Dependencies. A sleeper that stops wakes those that hibernate, but starts none.
func (s *seat) needOfDependencies() (bytes int64) {
	for _, ref := range s.r.w.def.spec.DependsOn {
		other := s.k.p.functions[ref]
		if s.phase == room.Asleep && other != nil && !other.isAwake() && (other.hasProcess() || !s.r.stopping) {
			bytes += max(0, other.neededMemory()-other.usedMemory())
		}
	}
	return bytes
}
