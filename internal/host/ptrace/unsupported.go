//go:build !linux || !(amd64 || arm64)

package ptrace

import "github.com/weir-run/weir/internal/host/proctable"

// Follower does not exist on this system.
type Follower struct{}

// Follow returns nil.
func Follow([]proctable.Process, func() bool, func()) *Follower { return nil }

// Thread returns 0.
func (*Follower) Thread() int { return 0 }

// End does nothing.
func (*Follower) End() {}
