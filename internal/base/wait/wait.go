// Package wait provides a sleep that a context can cancel, and combines deadlines.
package wait

import (
	"context"
	"time"
)

// Sleep returns nil after d, or the error of ctx if that is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// Earlier returns the earlier of two deadlines. Zero means no deadline.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Deadline returns start+d, or the zero time, which is no deadline, if d is 0.
func Deadline(start time.Time, d time.Duration) time.Time {
	if d == 0 {
		return time.Time{}
	}
	return start.Add(d)
}
