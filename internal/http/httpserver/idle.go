package httpserver

import (
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/socket"
)

// awaitRequest waits for the first byte of a request, and reports whether there is one.
func (c *conn) awaitRequest(first bool) (hasRequest bool) {
	c.enterIdleState(first)
	err := c.setInputFromRead(c.socket.AwaitDataInPooledBuffer())
	if isTimeout(err) {
		// Data may have arrived at the same time.
		c.mu.Lock()
		c.setReadDeadline(time.Time{})
		c.mu.Unlock()
		err = c.setInputFromRead(c.socket.ReadIntoPooledBuffer(false))
	}
	if err != nil && first && c.server.OnNotHTTP != nil && time.Since(c.opened) >= healthCheckMaxIdle {
		c.server.OnNotHTTP()
	}
	return err == nil
}

func (c *conn) setInputFromRead(buffer *socket.Buffer, n int, err error) error {
	if err == nil {
		c.buffer, c.input = buffer, buffer[:n]
	}
	return err
}

// enterIdleState sets the deadline for the next request.
func (c *conn) enterIdleState(first bool) {
	c.freeInput()
	timeout := c.server.IdleTimeout
	if first && c.server.HeaderTimeout > 0 {
		timeout = c.server.HeaderTimeout
	}
	now := wait.MonotonicNow()
	c.mu.Lock()
	c.state, c.used = stateIdle, !first
	if !first {
		c.idleFrom = now.Sub(c.opened)
	}
	if earliest, latest := now.Add(timeout), now.Add(timeout+idleTimeoutSlack); timeout == 0 {
		c.setReadDeadline(time.Time{})
	} else if c.readSet.Before(earliest) || c.readSet.After(latest) {
		c.setReadDeadline(latest)
	}
	c.mu.Unlock()
	if c.server.draining.Load() { // otherwise Shutdown sees the state and calls closeWhenIdle
		c.closeWhenIdle()
	}
}

// appendIdleConns appends the connections that wait for a request, or for the rest of its header.
func (s *Server) appendIdleConns(idle []idleConn) []idleConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.mu.Lock()
		if c.state < stateServing {
			idle = append(idle, idleConn{c.opened.Add(c.idleFrom), c})
		}
		c.mu.Unlock()
	}
	return idle
}

// evict is called by an Evictor. It only ends the wait of the connection's goroutine, which still serves a request
// that arrives at the same time.
func (c *conn) evict(since time.Time) (done, closed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state >= stateServing || c.used && !c.opened.Add(c.idleFrom).Equal(since) {
		return true, c.state == stateClosed
	}
	if time.Since(c.opened)-c.idleFrom >= minIdleToEvict && !c.socket.Readable() {
		c.evicted.Store(true)
		c.readLimit = time.Unix(1, 0)
		c.setReadDeadline(c.readLimit)
	}
	return false, false
}
