package watchdog

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/fork"
)

// stuckReason returns why /_/health fails, or "" if it does not.
func (w *Watchdog) stuckReason() string {
	timeout := w.cfg.StuckTimeout
	if timeout <= 0 {
		return ""
	}
	if w.hangs(timeout) {
		return fmt.Sprintf("stuck: requests time out, and the handler has answered none for %s", timeout)
	}
	// With at most one request in flight, the cause is a leak and not the load. Only a restart releases the resource.
	w.resources.Refresh()
	if kind, since, ok := w.resources.Tripped(); ok && min(time.Since(since), time.Since(w.resources.Crowded())) >= timeout {
		return fmt.Sprintf("stuck: %s threshold exceeded for %s with at most one request in flight", kind, timeout)
	}
	return ""
}

// hangs reports whether requests have only timed out for that long.
func (w *Watchdog) hangs(timeout time.Duration) bool {
	n, first, last := w.unanswered.count()
	if w.unanswered.open.Load() > 0 { // otherwise, time without requests proves nothing
		last = time.Now()
	}
	// One timeout may be the fault of its request, unless no other can get a slot.
	s := w.admission.Stats()
	enough := n > 1 || n == 1 && s.Full() && s.LastStart.Before(first)
	return enough && last.Sub(first) >= timeout && !w.supervisor.Sleeps()
}

// unanswered counts the requests that have timed out since the handler last answered one.
type unanswered struct {
	n           atomic.Int64
	open        atomic.Int64 // abandoned requests that the handler has neither answered nor closed
	mu          sync.Mutex
	first, last time.Time
}

func (u *unanswered) add() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.last = time.Now()
	if u.n.Add(1) == 1 {
		u.first = u.last
	}
}

func (u *unanswered) reset() {
	if u.n.Load() > 0 { // most calls need not write
		u.n.Store(0)
	}
}

func (u *unanswered) count() (n int64, first, last time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.n.Load(), u.first, u.last
}

// noteFailure counts a request that has ended with err, if it was the handler that took too long.
func (w *Watchdog) noteFailure(ww *response, err error) {
	l, _ := errors.AsType[limit](err)
	switch _, exited := errors.AsType[*fork.ExitError](err); {
	case !ww.isLoad():
	case exited, ww.begun() && (ww.eventStream || !isOwnTimeout(err) || ww.silentFor() < l.value/2):
		w.unanswered.reset()
	case isOwnTimeout(err) && !ww.awaitsClient():
		w.unanswered.add()
	}
}

// isOwnTimeout reports whether err is a time limit of the function, and not one that a client has chosen or caused.
func isOwnTimeout(err error) bool {
	l, ok := errors.AsType[limit](err)
	return ok && (l.name == "exec_timeout" || l.name == "write_timeout")
}
