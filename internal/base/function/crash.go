package function

import (
	"slices"
	"time"
)

// Crashes are the unexpected ends of a replica that had been ready. The zero value means that there was none.
type Crashes struct {
	Count int
	// At and Exit describe the last one.
	At   time.Time
	Exit string
}

// Add returns c with one more crash.
func (c Crashes) Add(at time.Time, exit string) Crashes { return Crashes{c.Count + 1, at, exit} }

// HasCrashed reports whether a replica that does not run has served before, so that its start is not the problem.
func (f *Function) HasCrashed() bool {
	return slices.ContainsFunc(f.Pods, func(p Pod) bool { return !p.Ready && !p.Stopping && p.Crashes.Count > 0 })
}
