package autoscaler

import (
	"context"
	"fmt"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Dependents are the awake functions that depend on a function. It runs as long as there is one,
// whatever keeps that one awake. This is no activity, so the idle times of a chain do not add up.
type Dependents struct {
	Count int
	First function.Ref
	// Wakes is false if all of them are stopping. They keep a function that runs, but start none.
	Wakes bool
}

// awakeDependents returns those of the dependents that are awake. demand is that of demandByFunction.
func awakeDependents(dependents []*fleet.Entry, demand map[string][]gatewayDemand) (d Dependents) {
	for _, e := range dependents {
		fn := e.Function()
		runs, hasProcess := fn.Replicas > fn.Hibernation.Replicas, len(fn.Pods) > fn.Hibernation.Replicas
		requested := slices.ContainsFunc(demand[fn.Ref.String()], func(g gatewayDemand) bool { return g.demand.Running+g.demand.Waiting > 0 })
		if fn.Fixed { // it runs outside of weir, which knows only its requests
			runs, hasProcess = requested, false
		} else if requested && fn.Hibernation.Replicas > 0 { // it waits for room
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

func (d Dependents) anyAwake() bool { return d.Count > 0 }

// describe names the first of them, and counts the others.
func (d Dependents) describe() string {
	text := "needed by " + d.First.String()
	if d.Count > 1 {
		text += fmt.Sprintf(" and %d more", d.Count-1)
	}
	if !d.Wakes {
		text += ", which " + plural(d.Count, "is", "are") + " stopping"
	}
	return text
}

// postponeHibernation begins the idle time of a needed function's handlers anew, because fwatchdog
// hibernates them by itself. Dependents that stop wake none: a reload stops many sleepers at once, and all their
// dependencies may not fit into memory. A connection wakes the one that is needed.
func (a *Autoscaler) postponeHibernation(ctx context.Context, fn *function.Function, d Dependents) {
	needed := d.Wakes || d.anyAwake() && fn.Hibernation.Replicas == 0
	if needed && fn.Hibernation.After > 0 && fn.Replicas > 0 && !fn.Spec.Stopped {
		_ = a.cfg.Provider.Wake(ctx, fn.Ref, fn.Replicas) // it is local, and the next tick repeats it
	}
}
