package queue

import (
	"context"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// maxRoomWait is how long a call waits for room before it is rejected. The wait slows a handler that queues the next
	// stage, where an error would make it repeat its work.
	maxRoomWait = 5 * time.Second
	// stoppedLaneInterval is how often a callback looks for room in a lane that is not moving.
	stoppedLaneInterval = 250 * time.Millisecond
)

// roomWaiters lets calls wait for room, in the order of their arrival.
type roomWaiters struct {
	keeper *roomKeeper
	turns  turns[roomLine]
}

type roomLine struct {
	lane  storage.Lane
	share share
}

// take is roomKeeper.take with a wait. A new call does not wait for a lane that is not moving.
func (w *roomWaiters) take(ctx context.Context, lane storage.Lane, size int, s share) (done func(stored bool), ok bool) {
	line := roomLine{lane, s}
	if !w.turns.isTaken(line) {
		if done, ok := w.keeper.take(lane, size, s); ok || s == wholeShare {
			return done, ok
		}
	}
	ctx, cancel := beginRoomWait(ctx)
	defer cancel()
	w.turns.do(ctx, line, func() {
		for ctx.Err() == nil {
			done, ok = w.keeper.take(lane, size, s)
			switch {
			case ok:
				return
			case w.keeper.isMoving(lane):
				_ = wait.Sleep(ctx, usageMinAge)
			case s == newCallShare:
				return
			default:
				_ = wait.Sleep(ctx, stoppedLaneInterval)
			}
		}
	})
	return done, ok
}

// patience is a context value with which a job observes and cancels the waits for room within its writes.
type patience struct {
	// until cancels the waits, but not the writes. waiting is called when a wait begins.
	until   context.Context
	waiting func()
}

type patienceKey struct{}

func withPatience(ctx, until context.Context, waiting func()) context.Context {
	return context.WithValue(ctx, patienceKey{}, patience{until, waiting})
}

// beginRoomWait returns the context for one wait for room. ctx is the context of the write, and may carry a patience.
func beginRoomWait(ctx context.Context) (context.Context, context.CancelFunc) {
	if p, ok := ctx.Value(patienceKey{}).(patience); ok {
		p.waiting()
		ctx = p.until
	}
	return context.WithTimeout(ctx, maxRoomWait)
}

// turns runs functions with the same key one at a time, in order. Its zero value is ready for use.
type turns[K comparable] struct {
	mu    sync.Mutex
	lines map[K]*turnLine
}

type turnLine struct {
	running chan struct{}
	members int
}

func (t *turns[K]) isTaken(key K) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lines[key] != nil
}

// do calls run when it is its turn, unless ctx ends first.
func (t *turns[K]) do(ctx context.Context, key K, run func()) {
	line := t.addMembers(key, 1)
	defer t.addMembers(key, -1)
	select {
	case line.running <- struct{}{}:
		defer func() { <-line.running }()
		run()
	case <-ctx.Done():
	}
}

func (t *turns[K]) addMembers(key K, n int) *turnLine {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lines == nil {
		t.lines = map[K]*turnLine{}
	}
	if t.lines[key] == nil {
		t.lines[key] = &turnLine{running: make(chan struct{}, 1)}
	}
	line := t.lines[key]
	line.members += n
	if line.members == 0 {
		delete(t.lines, key)
	}
	return line
}

// shareFor returns s, unless weir is stopping.
func (q *Queue) shareFor(s share) share {
	if q.isDraining() {
		return wholeShare
	}
	return s
}
