package call

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/fork"
)

// Unanswered counts the requests that have timed out since the handler last answered one.
type Unanswered struct {
	n           atomic.Int64
	open        atomic.Int64 // abandoned requests that the handler has neither answered nor closed
	mu          sync.Mutex
	first, last time.Time
}

func (u *Unanswered) add() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.last = time.Now()
	if u.n.Add(1) == 1 {
		u.first = u.last
	}
}

// Reset forgets the timeouts.
func (u *Unanswered) Reset() {
	if u.n.Load() > 0 { // most calls need not write
		u.n.Store(0)
	}
}

// Count returns the number of timeouts, the time of the first one, and until when the handler is known to have been silent.
func (u *Unanswered) Count() (n int64, first, until time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.open.Load() > 0 { // otherwise, time without requests proves nothing
		return u.n.Load(), u.first, time.Now()
	}
	return u.n.Load(), u.first, u.last
}

// noteFailure counts a request that has ended with err, if it was the handler that took too long.
func (c *Call) noteFailure(err error) {
	l, _ := errors.AsType[Limit](err)
	switch _, exited := errors.AsType[*fork.ExitError](err); {
	case !c.isLoad():
	case exited, c.Begun() && (c.eventStream || !isOwnTimeout(err) || c.silentFor() < l.Value/2):
		c.chain.Unanswered.Reset()
	case isOwnTimeout(err) && !c.awaitsClient():
		c.chain.Unanswered.add()
	}
}

// isOwnTimeout reports whether err is a time limit of the function, and not one that a client has chosen or caused.
func isOwnTimeout(err error) bool {
	l, ok := errors.AsType[Limit](err)
	return ok && (l.Name == "exec_timeout" || l.Name == "write_timeout")
}
