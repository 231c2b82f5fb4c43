package httpserver

import (
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
)

// AttachTo lets e close the idle connections of s too. It sets s.ConnState. s must serve the result instead of l.
func (e *IdleConnEvictor) AttachTo(s *http.Server, l net.Listener) net.Listener {
	s.ConnState = e.standard.setState
	return evictingListener{l, e}
}

type evictingListener struct {
	net.Listener
	evictor *IdleConnEvictor
}

func (l evictingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil || isTemporary(err) {
		l.evictor.afterAccept(nil, err)
	}
	return c, err
}

// netHTTPConns knows the idle connections of net/http's servers, which includes those with HTTP/2.
type netHTTPConns struct {
	mu    sync.Mutex
	since map[net.Conn]time.Time
}

// setState is an http.Server.ConnState.
func (s *netHTTPConns) setState(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.since == nil {
		s.since = map[net.Conn]time.Time{}
	}
	if state == http.StateNew || state == http.StateIdle {
		s.since[c] = time.Now()
	} else {
		delete(s.since, c)
	}
}

func (s *netHTTPConns) idleConns() (idle []idleConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c, since := range s.since {
		idle = append(idle, idleConn{since, netHTTPConn{s, c}})
	}
	return idle
}

type netHTTPConn struct {
	all  *netHTTPConns
	conn net.Conn
}

func (c netHTTPConn) evict(since time.Time) (done, closed bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	if !c.all.since[c.conn].Equal(since) || hasDataInTransit(c.conn) {
		return true, false
	}
	delete(c.all.since, c.conn)
	return true, c.conn.Close() == nil
}

// hasDataInTransit reports whether a request may have arrived on c, or the end of a response has not reached the client.
func hasDataInTransit(c net.Conn) (busy bool) {
	if r, ok := c.(*replayConn); ok {
		c = r.Conn
	}
	if s, err := socket.New(c); err == nil {
		_ = s.Raw.Control(func(fd uintptr) { busy = s.IsReadable(fd) || unsentBytes(fd) > 0 })
	}
	return busy
}
