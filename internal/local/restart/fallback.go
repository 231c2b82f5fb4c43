package restart

import (
	"time"

	"github.com/weir-run/weir/internal/local/program"
)

// Fallback chooses the version of a function that stops its old one before the new one starts, because it has one replica or files.
// A mistake in the new one would leave nothing to serve, so weir starts the last one that has worked, with the labels of the new one.
// If that fails too, as after a script was saved in place, weir returns to the new one, and keeps restarting it as usual.
// Requests wait during both attempts.
//
//	          it does not start               it does not start
//	latest ──────────────────────▶ fallback ──────────────────────▶ latest, exhausted
//	   ▲                              │                                   │
//	   └──────────────────────────────┴───────────────────────────────────┘ AfterReload
type Fallback struct {
	// Working is the last version whose process has worked, or nil. StartTime is how long that took to start.
	Working   *program.Version
	StartTime time.Duration
	// Rejected is the latest version while the fallback runs in its place, and otherwise nil.
	Rejected *program.Version
	// Exhausted is true if the fallback has failed too.
	Exhausted bool
}

// HasAlternative reports whether another version would start if the present one failed.
func (f *Fallback) HasAlternative(present *program.Version, hasFiles bool) bool {
	switch {
	case f.Rejected != nil:
		return true
	case f.Working == nil, f.Exhausted, f.Working.SameProcess(present):
		return false
	}
	return hasFiles || f.Working.HasOneReplicaAtMost() || present.HasOneReplicaAtMost()
}

// Abandon returns the alternative to the present version.
func (f *Fallback) Abandon(present *program.Version) *program.Version {
	if latest := f.Rejected; latest != nil {
		f.Rejected = nil
		f.Exhausted = true
		return latest
	}
	f.Rejected = present
	return f.Working.WithLabelsOf(present)
}

// AfterReload returns the version that is to run when the stack file has latest. Without retry, a version
// that has failed is not tried again, because each attempt pauses the function.
func (f *Fallback) AfterReload(present, latest *program.Version, retry bool) *program.Version {
	if f.Rejected != nil && !retry && latest.SameProcess(f.Rejected) {
		f.Rejected = latest
		return present.WithLabelsOf(latest)
	}
	f.Rejected = nil
	if retry || !latest.SameProcess(present) {
		f.Exhausted = false
	}
	return latest
}
