package measure

import (
	"slices"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// AwakeDependents returns those of the dependents that are awake. demand is by NAME.NAMESPACE.
func AwakeDependents(dependents []*fleet.Entry, demand map[string][]GatewayDemand) (d policy.Dependents) {
	for _, e := range dependents {
		fn := e.Function()
		runs, hasProcess := fn.Replicas > fn.Hibernation.Replicas, len(fn.Pods) > fn.Hibernation.Replicas
		requested := slices.ContainsFunc(demand[fn.Ref.String()], func(g GatewayDemand) bool { return g.Demand.Running+g.Demand.Waiting > 0 })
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
