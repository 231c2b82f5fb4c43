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

// CrashLoop describes a replica whose last process has failed to start, or has crashed soon after the one before it.
// It is zero otherwise. It stays while the next process runs, however long that is.
type CrashLoop struct {
	// Seconds is how long that process has run, and at least 1. It is small because a cluster has many pods.
	Seconds int32
	// Listened: the process may have been ready, so the next one proves nothing by getting ready.
	Listened bool
}

// NewCrashLoop returns the CrashLoop after a process that has run for a time.
func NewCrashLoop(ran time.Duration, listened bool) CrashLoop {
	return CrashLoop{Seconds: int32(max(1, ran.Round(time.Second)/time.Second)), Listened: listened}
}
