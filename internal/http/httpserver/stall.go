package httpserver

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	// stallChecksPerTimeout is how often within StallTimeout a waiting read or write checks whether the client
	// has made progress, which the kernel does not report. It is the precision of StallTimeout.
	stallChecksPerTimeout = 16
	// maxStallCheckInterval is the longest time between two checks.
	maxStallCheckInterval = time.Second
)

// waitDeadline returns until when to wait for a client that has made no progress since start. ok
// is false if limit or StallTimeout is exceeded. The caller holds mu.
func (c *conn) waitDeadline(start, limit time.Time) (deadline time.Time, ok bool) {
	now, stall := time.Now(), c.server.StallTimeout
	switch {
	case !limit.IsZero() && !now.Before(limit):
		return limit, false
	case stall <= 0:
		return limit, true
	case now.Sub(start) >= stall:
		c.exceededStall = true
		return now, false
	}
	return wait.Earlier(limit, now.Add(min(stall/stallChecksPerTimeout, maxStallCheckInterval))), true
}

// AllowPausedReader exempts the writes of an HTTP/1 response from StallTimeout. Its write deadline still applies.
func AllowPausedReader(w http.ResponseWriter) {
	if r := unwrapResponse(w); r != nil {
		r.conn.mu.Lock()
		defer r.conn.mu.Unlock()
		r.conn.readerMayPause = true
	}
}

// writeProgress is when a client has last accepted a part of its response.
type writeProgress struct {
	at     time.Time
	unsent int // bytes in the kernel's buffer at the last check
}

// update is called after a write of n bytes was interrupted by its deadline.
func (p *writeProgress) update(c *conn, n int64) {
	// The kernel may accept data long after the client has made space for it.
	unsent := -1
	_ = c.socket.Raw.Control(func(fd uintptr) { unsent = unsentBytes(fd) })
	if n > 0 || unsent < p.unsent {
		p.at = time.Now()
	}
	p.unsent = unsent
}

// ExceededStallTimeout returns StallTimeout if the client of the request that w responds to has exceeded it,
// and 0 otherwise or if w does not come from a Server.
func ExceededStallTimeout(w http.ResponseWriter) time.Duration {
	for {
		switch v := w.(type) {
		case *response:
			return v.conn.exceededStallTimeout()
		case *http2ResponseWriter:
			return max(v.read.exceededStallTimeout(), v.write.exceededStallTimeout())
		case interface{ Unwrap() http.ResponseWriter }:
			w = v.Unwrap()
		default:
			return 0
		}
	}
}

func (c *conn) exceededStallTimeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.exceededStall {
		return 0
	}
	return c.server.StallTimeout
}

func (l *streamIOTimer) exceededStallTimeout() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.stalled {
		return 0
	}
	return l.stall
}

// restartWait lets the current wait, if there is one, begin again.
func (l *streamIOTimer) restartWait() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.since.IsZero() {
		l.since = time.Now()
	}
}
