// Package httpserver serves an http.Handler over HTTP/1.1 and HTTP/1.0, with one goroutine
// for each connection. It does what http.Server does, with these differences:
//
//   - A small response, header and body, is one write. A connection that waits for its next
//     request needs no buffer.
//   - Nothing watches a connection for a disconnect until somebody asks for Done of the
//     request's context. One goroutine then watches all of them.
//   - The header of unfinished requests is limited for each connection and in total.
//   - StallTimeout ends connections whose client neither reads nor sends.
//   - Requests and responses are full-duplex: writing does not consume the request body.
//   - Shutdown serves every request that has reached this process.
//   - Requests that two programs could interpret differently are rejected.
//
// Of the existing servers, fasthttp does not report a disconnect, and hertz needs an adapter to run an http.Handler.
package httpserver

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// DefaultMaxHeaderBytes is the value of Server.MaxHeaderBytes if it is 0.
	DefaultMaxHeaderBytes = 64 << 10
	// DefaultMaxPendingBytes is the value of Server.MaxPendingBytes if it is 0.
	DefaultMaxPendingBytes = 8 << 20
	// defaultFirstByteTimeout is long enough for a lost packet to be sent again.
	defaultFirstByteTimeout = 500 * time.Millisecond
	// partialHeaderTimeout is how long Shutdown waits for the rest of a request header.
	partialHeaderTimeout = 5 * time.Second
	// healthCheckMaxIdle is longer than a health check keeps its connection without sending anything.
	healthCheckMaxIdle = time.Second
	// idleTimeoutSlack is how late an idle connection may be closed. Its deadline is not
	// set anew for each request.
	idleTimeoutSlack = time.Second
)

// Server serves the connections of one listener. Set its fields before Serve. A timeout of 0
// means none.
type Server struct {
	// Handler receives the requests. http.ErrAbortHandler closes the connection silently.
	Handler http.Handler
	// HeaderTimeout limits the time from the first byte of a request to the end of its header,
	// and the time until the first byte on a new connection.
	HeaderTimeout time.Duration
	// ReadTimeout limits the time from the first byte of a request to its last one. The
	// request's handler can change it with http.ResponseController.
	ReadTimeout time.Duration
	// WriteTimeout limits the time from the end of the request's header to the end of the
	// response. The request's handler can change it with http.ResponseController.
	WriteTimeout time.Duration
	// IdleTimeout limits how long a connection waits for its next request.
	IdleTimeout time.Duration
	// StallTimeout limits how long the client of a request may send nothing of its unfinished
	// request, or accept nothing of its unfinished response. Upgraded connections and the
	// time that the handler takes do not count.
	StallTimeout time.Duration
	// MaxHeaderBytes is the largest size of a request line and header.
	MaxHeaderBytes int
	// MaxPendingBytes limits the memory for the unfinished headers of all connections, but a few
	// of the largest size are always possible. 4 KiB of each connection do not count.
	MaxPendingBytes int64
	// AwaitMemory, if set, may pause an HTTP/2 connection, whose bodies arrive before a handler admits or reads them.
	// n bytes have just arrived. unknown is the most bytes that the running requests without a length may hold.
	AwaitMemory func(n int, unknown *atomic.Int64)
	// HTTP2 receives the connections that begin with the preface of HTTP/2. If it is nil, they
	// get the status 505. EnableHTTP2 sets it.
	HTTP2 *http.Server
	// OnNotHTTP, if set, is called when a connection ends whose client seems to use another protocol:
	// it has sent something else than a request, or has waited for a second without sending anything.
	OnNotHTTP func()
	// OnReject, if set, may add to the header of the response to an invalid request, which the Handler does not get.
	OnReject func(h http.Header, status int)
	// Divert, if set, is called with each new connection before anything is read from it. If it returns a
	// function, the Server forgets the connection, and calls that instead of serving it.
	Divert func(net.Conn) (serve func())
	// Evictor, if set, closes idle connections when descriptors run short. No other Server may have the same.
	// Set it before EnableHTTP2.
	Evictor *IdleConnEvictor
	// Logf logs panics of the Handler and errors of the listener.
	Logf func(format string, args ...any)

	// firstByteTimeout is how long Shutdown waits for the first byte on a new connection.
	firstByteTimeout time.Duration

	pending     atomic.Int64 // bytes of MaxPendingBytes in use
	openWindows atomic.Int64 // for AwaitMemory
	draining    atomic.Bool
	recycled    sync.Pool // of *response

	mu       sync.Mutex
	conns    map[*conn]struct{}
	closed   bool
	changed  chan struct{} // closed when conns becomes empty while somebody waits for that
	listener net.Listener
	accepted chan struct{} // closed when Serve accepts no more connections
}

// Serve accepts and serves connections until the listener fails or the Server is stopped, and
// then returns http.ErrServerClosed or the listener's error. The connections must have file
// descriptors. Serve must be called once.
func (s *Server) Serve(l net.Listener) error {
	if s.Evictor != nil {
		s.Evictor.server.Store(s)
	}
	s.mu.Lock()
	s.listener, s.conns = l, map[*conn]struct{}{}
	if s.accepted == nil {
		s.accepted = make(chan struct{})
	}
	s.firstByteTimeout = cmp.Or(s.firstByteTimeout, defaultFirstByteTimeout)
	closed := s.closed
	if s.draining.Load() {
		s.interruptAccept()
	}
	s.mu.Unlock()
	defer close(s.accepted)
	defer l.Close()
	if closed {
		return http.ErrServerClosed
	}
	return socket.RunAcceptLoop(l, func(t *socket.Task) error { return s.accept(l, t) })
}

func (s *Server) startConn(nc net.Conn) {
	c, err := newConn(s, nc)
	if err != nil {
		s.logf("connection closed: %v", err)
		_ = nc.Close()
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = nc.Close()
		return
	}
	s.conns[c] = struct{}{}
	if s.Divert != nil {
		go s.divertOrServe(c, nc)
	} else {
		c.socket.StartTask(c.serve)
	}
}

func (s *Server) divertOrServe(c *conn, nc net.Conn) {
	serve := s.Divert(nc)
	if serve == nil {
		c.serve()
		return
	}
	s.remove(c)
	_ = nc.SetReadDeadline(time.Time{}) // Shutdown may have set one
	serve()
}

// remove is called when a connection is closed or no longer served by s.
func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	if len(s.conns) == 0 && s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// Shutdown closes the listener, ends all connections after their current request, and waits
// until there are none or ctx is done. It loses no request: the connections that the kernel has
// established are accepted before the listener is closed, and a request is served if any part of
// it has been received, or if it arrives on a new connection within half a second. Hijacked
// connections are not affected. Shutdown may be called again, and before Serve.
func (s *Server) Shutdown(ctx context.Context) error {
	s.draining.Store(true)
	s.mu.Lock()
	if s.accepted == nil { // Serve will be called
		s.accepted = make(chan struct{})
	}
	accepted := s.accepted
	if s.listener != nil {
		s.interruptAccept()
	}
	s.mu.Unlock()
	select {
	case <-accepted:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	s.mu.Lock()
	for c := range s.conns {
		c.closeWhenIdle()
	}
	s.mu.Unlock()
	if s.HTTP2 != nil {
		if err := s.shutdownHTTP2(ctx); err != nil {
			return err
		}
	}
	s.mu.Lock()
	for len(s.conns) > 0 {
		if s.changed == nil {
			s.changed = make(chan struct{})
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		s.mu.Lock()
	}
	s.mu.Unlock()
	return nil
}

// Close closes the listener and all connections, except hijacked ones.
func (s *Server) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	var err error
	if s.listener != nil {
		err = s.listener.Close()
	}
	for c := range s.conns {
		_ = c.Close()
	}
	if s.HTTP2 != nil {
		_ = s.HTTP2.Close()
	}
	return err
}

// Accepting reports whether more connections may be added. After Shutdown, it soon returns false.
func (s *Server) Accepting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.accepted:
		return false
	default:
		return true
	}
}

// Connections returns the number of open connections, except hijacked ones.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

func (s *Server) logf(format string, args ...any) {
	if s.Logf != nil {
		s.Logf(format, args...)
	}
}

func (s *Server) maxHeaderBytes() int {
	if s.MaxHeaderBytes > 0 {
		return s.MaxHeaderBytes
	}
	return DefaultMaxHeaderBytes
}

// reservePendingBytes takes n bytes of MaxPendingBytes, and reports whether they were free.
func (s *Server) reservePendingBytes(n int) (reserved bool) {
	limit := s.MaxPendingBytes
	if limit == 0 {
		limit = DefaultMaxPendingBytes
	}
	limit = max(limit, 8*int64(s.maxHeaderBytes()))
	if s.pending.Add(int64(n)) > limit {
		s.pending.Add(-int64(n))
		return false
	}
	return true
}
