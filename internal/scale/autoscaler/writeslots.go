package autoscaler

import (
	"context"
	"time"
)

// maxConcurrentWrites is the size of each writeSlots.
const maxConcurrentWrites = 16

// writeSlots limits the writes of one kind. It has an element for each that is in progress.
type writeSlots chan struct{}

type writeFunc func(context.Context, pendingScale)

// limit makes write wait for a slot, and skips it if none is free by giveUp, which may be nil.
func (s writeSlots) limit(write writeFunc, giveUp <-chan time.Time) writeFunc {
	return func(ctx context.Context, c pendingScale) {
		if sendBefore(ctx, s, struct{}{}, giveUp) {
			defer func() { <-s }()
			withWriteTimeout(write)(ctx, c)
		}
	}
}

func withWriteTimeout(write writeFunc) writeFunc {
	return func(ctx context.Context, c pendingScale) {
		ctx, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		write(ctx, c)
	}
}

// sendBefore sends v if that is possible at once, or before giveUp and the end of ctx.
func sendBefore[T any](ctx context.Context, to chan<- T, v T, giveUp <-chan time.Time) (sent bool) {
	select {
	case to <- v:
		return true
	default:
	}
	select {
	case to <- v:
		return true
	case <-giveUp:
	case <-ctx.Done():
	}
	return false
}
