package autoscaler

import (
	"context"
	"fmt"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Need is what the dependents of a function ask of it. A function runs as long as one of them is awake,
// whatever keeps that one awake. This is no activity, so the idle times of a chain do not add up.
type Need struct {
	// Dependents is how many are awake, and By is the first of them.
	Dependents int
	By         function.Ref
	// Wakes is false if all of them are stopping. They keep a function that runs, but start none.
	Wakes bool
}

// needOf returns the Need of the function with these dependents. demand is that of demandByFunction.
func needOf(dependents []*fleet.Entry, demand map[string][]gatewayDemand) (n Need) {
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
		n.Dependents++
		if n.Dependents == 1 {
			n.By = fn.Ref
		}
		n.Wakes = n.Wakes || runs && !fn.Spec.Stopped
	}
	return n
}

func (n Need) keeps() bool { return n.Dependents > 0 }

// text describes a Need that keeps a function.
func (n Need) text() string {
	text := "needed by " + n.By.String()
	if n.Dependents > 1 {
		text += fmt.Sprintf(" and %d more", n.Dependents-1)
	}
	if !n.Wakes {
		text += ", which " + plural(n.Dependents, "is", "are") + " stopping"
	}
	return text
}

// postponeHibernation begins the idle time of a needed function's handlers anew, because fwatchdog
// hibernates them by itself. Dependents that stop wake none: a reload stops many sleepers at once, and all their
// dependencies may not fit into memory. A connection wakes the one that is needed.
func (a *Autoscaler) postponeHibernation(ctx context.Context, fn *function.Function, n Need) {
	needed := n.Wakes || n.keeps() && fn.Hibernation.Replicas == 0
	if needed && fn.Hibernation.After > 0 && fn.Replicas > 0 && !fn.Spec.Stopped {
		_ = a.cfg.Provider.Wake(ctx, fn.Ref, fn.Replicas) // it is local, and the next tick repeats it
	}
}
