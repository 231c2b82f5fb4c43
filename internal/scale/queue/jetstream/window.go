package jetstream

import (
	"container/list"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// The server also performs a request that weir has given up on. So requests that it cannot answer soon must wait in weir, where
// giving up costs nothing. As in LEDBAT (RFC 6817), a window of open requests grows while responses are quick, and shrinks while they are slow.

const (
	minWindow, initialWindow, maxWindow = 4, 128, 4096
	// A window grows below its target latency, and shrinks above it. New calls have the lower target, so they yield
	// to outcomes on a shared disk, down to minPutWindow.
	targetLatency    = time.Second
	putTargetLatency = 750 * time.Millisecond
	minPutWindow     = 16
	intervalSamples  = 8
)

var errStoreBusy = errors.New("the NATS server is still busy with earlier requests")

// windows keeps kinds of requests from waiting for each other. Leases and hand-backs need no window.
type windows struct{ puts, removals, recordWrites, recordReads, others *window }

func newWindows() windows {
	usual := func() *window { return &window{target: targetLatency, least: minWindow, limit: initialWindow} }
	return windows{&window{target: putTargetLatency, least: minPutWindow, limit: initialWindow}, usual(), usual(), usual(), usual()}
}

// windowFor returns the window for a message to one of the store's subjects.
func (s *session) windowFor(subject string) *window {
	switch kind := strings.TrimPrefix(subject, s.cfg.Name); {
	case strings.HasPrefix(kind, ".q."):
		return s.windows.puts
	case strings.HasPrefix(kind, ".r."):
		return s.windows.recordWrites
	}
	return s.windows.others
}

// window limits the open requests of one kind. A nil window limits nothing.
type window struct {
	target time.Duration
	least  float64

	mu      sync.Mutex
	open    int
	limit   float64
	waiters list.List // of *windowWaiter
	// The last response has arrived at answeredAt, for a request that was sent at askedAt.
	askedAt, answeredAt time.Time
	// interval is a moving average of the time between responses. Unlike their latency, it forgets a pause of the server quickly.
	interval time.Duration
}

type windowWaiter struct {
	requests int
	admitted chan struct{}
}

// acquire waits until n requests may be sent. Unless it fails, call release afterwards.
func (w *window) acquire(ctx context.Context, n int) error {
	if w == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case n > int(w.limit):
		return errStoreBusy
	case w.open < int(w.limit):
		w.open += n
		return nil
	}
	waiter := &windowWaiter{n, make(chan struct{})}
	place := w.waiters.PushBack(waiter)
	w.mu.Unlock()
	select {
	case <-waiter.admitted:
	case <-ctx.Done():
	}
	w.mu.Lock()
	select {
	case <-waiter.admitted:
	default:
		w.waiters.Remove(place)
		return errors.Join(errStoreBusy, ctx.Err())
	}
	// In a long line, each request would otherwise be sent just before its caller gives up.
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < min(2*w.answeredAt.Sub(w.askedAt), 2*time.Duration(w.open)*w.interval, attemptTimeout) {
		w.free(n)
		return errStoreBusy
	}
	return nil
}

// release ends n requests with the result err.
func (w *window) release(n int, sentAt time.Time, err error) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now, answered := time.Now(), !natserr.IsRetryable(err) && !errors.Is(err, context.Canceled)
	if answered {
		w.interval += (min(now.Sub(w.answeredAt), w.target) - w.interval) / intervalSamples
		w.askedAt, w.answeredAt = sentAt, now
	}
	switch spare := w.target - now.Sub(sentAt); {
	case spare < 0:
		w.limit = max(w.least, w.limit+float64(n)*max(-1, spare.Seconds()/w.target.Seconds()/2))
	case answered && int(w.limit) < max(initialWindow, 2*w.open):
		w.limit = min(maxWindow, w.limit+float64(n)*spare.Seconds()/w.target.Seconds())
	}
	w.free(n)
}

// free admits waiters in place of n requests. The caller holds mu.
func (w *window) free(n int) {
	w.open -= n
	for w.open < int(w.limit) && w.waiters.Len() > 0 {
		next := w.waiters.Remove(w.waiters.Front()).(*windowWaiter)
		w.open += next.requests
		close(next.admitted)
	}
}

// isStillQueued reports whether the server is working through requests that are no newer than sentAt. It answers in order.
func (w *window) isStillQueued(sentAt time.Time) bool {
	if w == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(w.answeredAt) < attemptTimeout && w.askedAt.Before(sentAt.Add(retryInterval))
}
