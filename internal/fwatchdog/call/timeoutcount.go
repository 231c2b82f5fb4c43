package call

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/fork"
)

// Unanswered counts the requests that have timed out since the handler last answered one, and has those that have lost their client.
type Unanswered struct {
	Departures Departures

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

// Reset forgets the timeouts and the departures.
func (u *Unanswered) Reset() {
	u.Departures.Reset()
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

// recordFailure counts a request that has ended with err, if it was the handler that took too long.
func (c *Call) recordFailure(err error) {
	l, _ := errors.AsType[TimeLimit](err)
	switch _, exited := errors.AsType[*fork.ExitError](err); {
	case !c.hasInflightSlot():
	case exited, c.ResponseStarted() && (c.eventStream || !isFunctionTimeout(err) || c.idleFor() < l.Value/2):
		c.chain.Unanswered.Reset()
	case isFunctionTimeout(err) && !c.awaitsClient():
		c.chain.Unanswered.add()
	}
}

// isFunctionTimeout reports whether err is a time limit of the function, and not one that a client has chosen or caused.
func isFunctionTimeout(err error) bool {
	l, ok := errors.AsType[TimeLimit](err)
	return ok && (l.Name == "exec_timeout" || l.Name == "write_timeout")
}
