package httpserver

import (
	"time"

	"github.com/weir-run/weir/internal/http1"
	"github.com/weir-run/weir/internal/socket"
	"github.com/weir-run/weir/internal/wait"
)

// awaitRequest waits for the first byte of a request, and reports whether there is one. It may serve
// others before.
func (c *conn) awaitRequest(first bool) bool {
	c.beginIdle(first)
	var err error
	if first { // many connections have no second request, and then need no poller
		err = c.readInput(true)
	} else {
		err = c.socket.ReadEach(c.serveInRead)
	}
	if c.ended {
		if c.mustLinger {
			c.linger()
		}
		return false
	}
	if isTimeout(err) {
		// Data may have arrived at the same time.
		c.mu.Lock()
		c.setReadDeadline(time.Time{})
		c.mu.Unlock()
		err = c.readInput(false)
	}
	if err != nil && first && c.server.OnNotHTTP != nil && time.Since(c.opened) >= silentClientTime {
		c.server.OnNotHTTP()
	}
	return err == nil
}

func (c *conn) readInput(wait bool) error {
	buffer, n, err := c.socket.ReadBuffer(wait)
	if err == nil {
		c.buffer, c.input = buffer, buffer[:n]
	}
	return err
}

// serveInRead takes data of an idle connection. If that is exactly one request, which needs no further
// read, it serves it. It reports whether the connection is idle again.
func (c *conn) serveInRead(buffer *socket.Buffer, n int) bool {
	c.buffer, c.input = buffer, buffer[:n]
	end, complete := http1.HeadEnd(c.input, 0)
	if !complete || end > c.server.maxHeader() || c.input[0] == '\r' || c.input[0] == '\n' {
		return false
	}
	w := c.newResponse()
	w.invalid = c.parseHead(&w.head, end)
	if h := &w.head; w.invalid != nil || h.minor == 0 || h.length != int64(len(c.input)) || h.expectContinue || h.header["Upgrade"] != nil {
		c.parsed = w
		return false
	}
	c.inRead = true
	c.ended = !c.serveRequest(w)
	if c.inRead = false; !c.ended {
		c.beginIdle(false)
	}
	return !c.ended
}

// beginIdle sets the deadline for the next request.
func (c *conn) beginIdle(first bool) {
	c.freeInput()
	timeout := c.server.IdleTimeout
	if first && c.server.HeaderTimeout > 0 {
		timeout = c.server.HeaderTimeout
	}
	now := wait.Now()
	c.mu.Lock()
	c.state, c.used = stateIdle, !first
	if earliest, latest := now.Add(timeout), now.Add(timeout+timeoutTolerance); timeout == 0 {
		c.setReadDeadline(time.Time{})
	} else if c.readSet.Before(earliest) || c.readSet.After(latest) {
		c.setReadDeadline(latest)
	}
	c.mu.Unlock()
	if c.server.draining.Load() { // otherwise Shutdown sees the state and calls endSoon
		c.endSoon()
	}
}
