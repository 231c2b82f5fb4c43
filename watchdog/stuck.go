package watchdog

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fork"
)

// stuckReason returns why /_/health fails, or "" if it does not.
func (w *Watchdog) stuckReason() string {
	timeout := w.cfg.StuckTimeout
	if timeout <= 0 {
		return ""
	}
	// One timeout may be the fault of its request, unless no other can get a slot.
	if n, since := w.unanswered.count(); (n > 1 || n == 1 && w.limiter.Met() && w.limiter.Stats().LastStart.Before(since)) &&
		time.Since(since) >= timeout && !w.supervisor.Sleeps() {
		return fmt.Sprintf("stuck: requests time out, and the handler has answered none for %s", timeout)
	}
	// With at most one request in flight, the cause is a leak and not the load. Only a restart releases the resource.
	w.resources.refresh()
	if kind, since, ok := w.resources.Tripped(); ok && min(time.Since(since), time.Since(w.resources.Crowded())) >= timeout {
		return fmt.Sprintf("stuck: %s threshold exceeded for %s with at most one request in flight", kind, timeout)
	}
	return ""
}

// unanswered counts the requests that have timed out since the handler last answered one.
type unanswered struct {
	n     atomic.Int64
	mu    sync.Mutex
	first time.Time
}

func (u *unanswered) add() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.n.Add(1) == 1 {
		u.first = time.Now()
	}
}

func (u *unanswered) reset() {
	if u.n.Load() > 0 { // most calls need not write
		u.n.Store(0)
	}
}

func (u *unanswered) count() (n int64, since time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.n.Load(), u.first
}

// noteFailure counts a request that has ended with err, if it was the handler that took too long.
func (w *Watchdog) noteFailure(ww *response, err error) {
	switch _, exited := errors.AsType[*fork.ExitError](err); {
	case ww.probe:
	case exited:
		w.unanswered.reset()
	case isOwnTimeout(err) && !ww.begun() && !ww.awaitsClient():
		w.unanswered.add()
	}
}

// isOwnTimeout reports whether err is a time limit of the function, and not one that a client has chosen or caused.
func isOwnTimeout(err error) bool {
	l, ok := errors.AsType[limit](err)
	return ok && (l.name == "exec_timeout" || l.name == "write_timeout")
}
