package room

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/program"
)

// The gateway holds requests until the dependencies of their function have started. A direct client goes around it, so
// a sleeper that is admitted waits for them too.

// resumeSleeperAfterDependencies lets a sleeper run. After its hold timeout, it runs without them, as it would
// without weir. During the shutdown, none is started.
func (s *reservation) resumeSleeperAfterDependencies(now time.Time) {
	f := s.replica.function
	missing, isMissing := s.scheduler.Fleet.MissingDependency(f.Def.Ref)
	if !isMissing || s.replica.IsRetired || !f.scheduler.Running || now.Sub(s.admitted) >= s.requestHoldTimeout() {
		s.admission.endDependencyWait()
		s.send(contract.ControlMessage{Kind: contract.ControlAdmit})
		return
	}
	s.admission.beginDependencyWait()
	s.scheduler.order(Order{Kind: AwaitDependency, Replica: s.replica, Dependency: missing})
}

// hasWaitingDependent reports whether a sleeper waits for f in order to wake.
func (f *Function) hasWaitingDependent() bool {
	return slices.ContainsFunc(f.scheduler.reservations, func(s *reservation) bool {
		return s.admission.awaitsDependency() && slices.Contains(s.replica.function.selfAndDependencies(), f)
	})
}

// selfAndDependencies returns f and all functions that run while it does.
func (f *Function) selfAndDependencies() []*Function {
	return program.Reachable(f, f.scheduler.functions, func(f *Function) []function.Ref { return f.Def.Spec.DependsOn })
}

// dependencyMemory returns capacity.Replica.Dependencies. A sleeper that stops wakes those that hibernate, but starts none.
func (s *reservation) dependencyMemory() (bytes int64) {
	if s.phase != capacity.PhaseAsleep {
		return 0
	}
	var lingering []*Function
	all := s.replica.function.selfAndDependencies()
	for _, r := range s.scheduler.Retired {
		if slices.Contains(r.StopsAfter, s.replica) {
			lingering = append(lingering, r.function)
			if !slices.Contains(all, r.function) {
				all = append(all, r.function)
			}
		}
	}
	for _, other := range all[1:] {
		if !other.isAwake() && (other.hasProcess() || slices.Contains(lingering, other) || !s.replica.IsRetired) {
			bytes += max(0, other.memory.peak-other.usedMemory())
		}
	}
	return bytes
}
