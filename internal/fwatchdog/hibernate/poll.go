//go:build linux && (amd64 || arm64)

package hibernate

import (
	"time"

	"golang.org/x/sys/unix"
)

// pollUntil reports whether done has returned true before the deadline, which may be zero. It is for conditions that are
// likely to hold within microseconds: the pauses grow with the time.
func pollUntil(deadline time.Time, done func() bool) (succeeded bool) {
	began := time.Now()
	for !done() {
		if !deadline.IsZero() && time.Now().After(deadline) {
			return false
		}
		pause := unix.NsecToTimespec(int64(min(time.Since(began)/8, 50*time.Millisecond)) + 1)
		_ = unix.Nanosleep(&pause, nil) // Go's timers take a millisecond
	}
	return true
}
