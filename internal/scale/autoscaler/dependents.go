package autoscaler

import (
	"context"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// awakeDependents returns those of the dependents that are awake. demand is that of demandByFunction.
func awakeDependents(dependents []*fleet.Entry, demand map[string][]gatewayDemand) (d policy.Dependents) {
	for _, e := range dependents {
		fn := e.Function()
		runs, hasProcess := fn.Replicas > fn.Hibernation.Replicas, len(fn.Pods) > fn.Hibernation.Replicas
		requested := slices.ContainsFunc(demand[fn.Ref.String()], func(g gatewayDemand) bool { return g.demand.Running+g.demand.Waiting > 0 })
		if fn.Fixed { // it runs outside of weir, which knows only its requests
			runs, hasProcess = requested, false
		} else if requested && fn.Hibernation.Replicas > 0 { // it waits for capacity
			runs = true
		}
		if !runs && !hasProcess {
			continue
		}
		d.Count++
		if d.Count == 1 {
			d.First = fn.Ref
		}
		d.Wakes = d.Wakes || runs && !fn.Spec.Stopped
	}
	return d
}

// postponeHibernation restarts the idle time of the handlers of a function that its dependents need, because fwatchdog
// hibernates them by itself. Dependents that are stopping wake no handler: a reload stops many hibernating functions at
// once, and their dependencies may not all fit into memory. A connection wakes the one that is needed.
func (a *Autoscaler) postponeHibernation(ctx context.Context, fn *function.Function, d policy.Dependents) {
	needed := d.Wakes || d.AnyAwake() && fn.Hibernation.Replicas == 0
	if needed && fn.Hibernation.After > 0 && fn.Replicas > 0 && !fn.Spec.Stopped {
		_ = a.cfg.Provider.Wake(ctx, fn.Ref, fn.Replicas) // it is local, and the next tick repeats it
	}
}
