//go:build !linux || !(amd64 || arm64)

package ptrace

import (
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Follower does not exist on this system.
type Follower struct{}

// Follow returns nil.
func Follow([]proctable.Process, func() bool, func()) *Follower { return nil }

// Ended returns true.
func (*Follower) Ended() bool { return true }

// Usage returns false.
func (*Follower) Usage() (proctable.Thread, time.Duration, bool) { return proctable.Thread{}, 0, false }

// End does nothing.
func (*Follower) End() {}
