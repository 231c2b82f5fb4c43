package space

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// maxWait is how long a call waits for space before it is rejected. The wait slows a handler that queues the next
	// stage, where an error would make it repeat its work.
	maxWait = 5 * time.Second
	// StoppedLaneInterval is how often a callback looks for space in a lane that is not moving.
	StoppedLaneInterval = 250 * time.Millisecond
)

// Waiters lets calls wait for space, in the order of their arrival.
type Waiters struct {
	keeper *Keeper
	turns  Turns[waitingLine]
}

// NewWaiters returns Waiters for the space that a Keeper divides.
func NewWaiters(keeper *Keeper) *Waiters { return &Waiters{keeper: keeper} }

type waitingLine struct {
	lane  storage.Lane
	share Share
}

// Take is Keeper.Take with a wait. A new call does not wait for a lane that is not moving.
func (w *Waiters) Take(ctx context.Context, lane storage.Lane, size int, s Share) (done func(stored bool), ok bool) {
	line := waitingLine{lane, s}
	if !w.turns.isTaken(line) {
		if done, ok := w.keeper.Take(lane, size, s); ok || s == WholeShare {
			return done, ok
		}
	}
	ctx, cancel := BeginWait(ctx)
	defer cancel()
	w.turns.Do(ctx, line, func() {
		for ctx.Err() == nil {
			done, ok = w.keeper.Take(lane, size, s)
			switch {
			case ok:
				return
			case w.keeper.isMoving(lane):
				_ = wait.Sleep(ctx, usageMinAge)
			case s == NewCallShare:
				return
			default:
				_ = wait.Sleep(ctx, StoppedLaneInterval)
			}
		}
	})
	return done, ok
}

// patience is a context value with which a job observes and cancels the waits for space within its writes.
type patience struct {
	// until cancels the waits, but not the writes. waiting is called when a wait begins.
	until   context.Context
	waiting func()
}

type patienceKey struct{}

// WithPatience returns a context for a write. Each wait for space within that write calls waiting first, and ends with
// until instead of ctx.
func WithPatience(ctx, until context.Context, waiting func()) context.Context {
	return context.WithValue(ctx, patienceKey{}, patience{until, waiting})
}

// BeginWait returns the context for one wait for space. ctx is the context of the write, and may come from WithPatience.
func BeginWait(ctx context.Context) (context.Context, context.CancelFunc) {
	if p, ok := ctx.Value(patienceKey{}).(patience); ok {
		p.waiting()
		ctx = p.until
	}
	return context.WithTimeout(ctx, maxWait)
}
