package fleet

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// FindPod returns the pod of a function with this UID, or nil.
func (f *Fleet) FindPod(ref function.Ref, uid string) *Pod {
	if e := f.Get(ref); e != nil {
		for _, pod := range e.Pods() {
			if pod.Info().UID == uid {
				return pod
			}
		}
	}
	return nil
}

// CanServe reports whether the pod has started, and has neither failed nor run out of resources. p may be nil.
func (p *Pod) CanServe() bool {
	return p != nil && p.State() == PodStarted && !p.Status().LacksResources && p.Status().Condition != ConditionFailed
}

// MissingDependency returns a dependency of a function that has yet to start.
func (f *Fleet) MissingDependency(of function.Ref) (_ function.Ref, found bool) {
	dependent := f.Get(of)
	if dependent == nil {
		return function.Ref{}, false
	}
	for _, ref := range dependent.Function().Spec.DependsOn {
		e := f.Get(ref)
		ignored := !slices.Contains(f.Dependencies().Dependents[ref], dependent)
		if e != nil && !ignored && !e.Function().Spec.Stopped && e.StartedPodCount() == 0 {
			return ref, true
		}
	}
	return function.Ref{}, false
}
