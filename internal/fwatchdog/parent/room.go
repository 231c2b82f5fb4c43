package parent

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// NoRoom is the text of contract.ControlNoRoom.
type NoRoom string

func (e NoRoom) Error() string { return string(e) }

// Room gets the permission for a sleeping handler to take its memory: from weir, or after weir's end by taking turns
// with its other replicas. WithDeadline also works for nil, which never waits.
type Room struct {
	asks    atomic.Bool
	answers chan error
	alone   chan struct{} // closed when weir has ended
	turns   turns

	waiting atomic.Bool
	waited  atomic.Pointer[time.Time] // the end of the last wait
}

// NewRoom returns the Room of the replica whose temporary directory is dir.
func NewRoom(dir string) *Room {
	return &Room{answers: make(chan error, 1), alone: make(chan struct{}), turns: joinTurns(dir)}
}

// MayHibernate makes the successor of a killed weir wait for this process, which may need a turn.
func (r *Room) MayHibernate() { r.turns.announce() }

// AskFirst obeys contract.ControlAskFirst.
func (r *Room) AskFirst() { r.asks.Store(true) }

// Answer makes Await return err.
func (r *Room) Answer(err error) {
	select {
	case r.answers <- err:
	default:
	}
}

// WeirEnded makes Await take turns. Call it once.
func (r *Room) WeirEnded() { close(r.alone) }

// Await returns nil when the handler may run, and otherwise a NoRoom or the error of ctx. One goroutine may use it.
func (r *Room) Await(ctx context.Context) error {
	select {
	case <-r.alone:
	default:
		if !r.asks.Load() {
			return nil
		}
	}
	r.waiting.Store(true)
	defer func() {
		r.waited.Store(new(time.Now()))
		r.waiting.Store(false)
	}()
	select {
	case <-r.answers: // not to this question
	default:
	}
	Tell(contract.Event{Kind: contract.EventWantsRoom})
	select {
	case err := <-r.answers:
		return err
	case <-r.alone:
		return r.turns.await(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sinceWait returns the time since Await has last waited, which is 0 while it does.
func (r *Room) sinceWait() time.Duration {
	if r.waiting.Load() {
		return 0
	}
	if end := r.waited.Load(); end != nil {
		return time.Since(*end)
	}
	return math.MaxInt64
}

// WithDeadline is context.WithDeadlineCause, except that the time from now to the deadline begins anew after each wait
// for room. A zero deadline is none. Only context.Cause tells why the result is done.
func (r *Room) WithDeadline(ctx context.Context, deadline time.Time, cause error) (context.Context, context.CancelFunc) {
	timeout := time.Until(deadline)
	if deadline.IsZero() {
		return ctx, func() {}
	}
	if r == nil || timeout <= 0 {
		return context.WithDeadlineCause(ctx, deadline, cause)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for left := timeout; left > 0; left = timeout - r.sinceWait() {
			select {
			case <-time.After(max(left, time.Millisecond)):
			case <-ctx.Done():
				return
			}
		}
		cancel(cause)
	}()
	return ctx, func() { cancel(nil) }
}
