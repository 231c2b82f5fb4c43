package policy

import (
	"fmt"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// Dependents are the awake functions that depend on a function. It runs as long as there is one,
// whatever keeps that one awake. This is no activity, so the idle times of a chain do not add up.
type Dependents struct {
	Count int
	First function.Ref
	// Wakes is false if all of them are stopping. They keep a function that runs, but start none.
	Wakes bool
}

// AnyAwake reports whether the function must keep running for a dependent.
func (d Dependents) AnyAwake() bool { return d.Count > 0 }

// Describe names the first of them, and counts the others.
func (d Dependents) Describe() string {
	text := "needed by " + d.First.String()
	if d.Count > 1 {
		text += fmt.Sprintf(" and %d more", d.Count-1)
	}
	if !d.Wakes {
		text += ", which " + format.Plural(d.Count, "is", "are") + " stopping"
	}
	return text
}
