package httpserver

import (
	"context"
	"log"
	"net"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	// maxFrameSize is the largest frame that a client may send, and the smallest such limit that
	// HTTP/2 allows. Both sides need buffers of this size.
	maxFrameSize = 16 << 10
	// http2HandoffPollInterval is how often Shutdown checks whether new connections have chosen their
	// protocol, and goAwayInterval how often it looks for connections that need a GOAWAY.
	http2HandoffPollInterval = 5 * time.Millisecond
	goAwayInterval           = 50 * time.Millisecond
	// A connection with frames of up to maxUnpausedRead bytes is never paused, so that probes and short calls go on.
	maxUnpausedRead = 1 << 10
)

// EnableHTTP2 sets s.HTTP2 to a server for HTTP/2 without TLS, with the limits and timeouts of s.
// It does nothing unless HasHTTP2 is true. A connection may have maxStreams streams, and each of
// them window bytes that the handler has not read. The window of the connection is their sum, so
// that requests which wait do not block the bodies of those which run.
func (s *Server) EnableHTTP2(handler http.Handler, maxStreams, window int, errorLog *log.Logger) {
	if !HasHTTP2 {
		return
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	s.HTTP2 = &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.Evictor.beginRequest(nil)
			defer s.Evictor.endRequest()
			if r.ContentLength < 0 {
				s.openWindows.Add(int64(window))
				defer s.openWindows.Add(-int64(window))
			}
			s.serveStream(handler, w, r)
		}),
		Protocols: protocols, ErrorLog: errorLog, MaxHeaderBytes: s.maxHeaderBytes(), MaxHeaderValueCount: maxFields,
		ReadHeaderTimeout: s.HeaderTimeout, IdleTimeout: s.IdleTimeout,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxStreams, MaxReadFrameSize: maxFrameSize, WriteByteTimeout: s.StallTimeout,
			MaxReceiveBufferPerStream: window, MaxReceiveBufferPerConnection: maxStreams * window,
		},
	}
	if s.Evictor != nil {
		s.HTTP2.ConnState = s.Evictor.standard.setState
	}
}

// shutdownHTTP2 sends GOAWAY on all connections of s.HTTP2, and waits until they are closed.
func (s *Server) shutdownHTTP2(ctx context.Context) error {
	for s.expectsHTTP2() {
		if wait.Sleep(ctx, http2HandoffPollInterval) != nil {
			return context.Cause(ctx)
		}
	}
	// http.Server.Shutdown misses the connections whose preface it has not read yet.
	for ctx.Err() == nil {
		step, cancel := context.WithTimeout(ctx, goAwayInterval)
		err := s.HTTP2.Shutdown(step)
		cancel()
		if err == nil {
			return nil
		}
	}
	return context.Cause(ctx)
}

// expectsHTTP2 reports whether a connection may still be given to s.HTTP2.
func (s *Server) expectsHTTP2() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.mu.Lock()
		undecided := c.request == nil
		c.mu.Unlock()
		if undecided {
			return true
		}
	}
	return false
}

// serveHTTP2 gives a connection whose client speaks HTTP/2 to Server.HTTP2.
func (c *conn) serveHTTP2() {
	h2 := c.server.HTTP2
	if h2 == nil {
		c.rejectRequest(errUnsupportedVersion)
		return
	}
	data := append([]byte("PRI * HTTP/2.0\r\n\r\n"), c.input...)
	c.freeInput()
	c.mu.Lock()
	c.state, c.hijacked = stateHTTP2, true
	c.mu.Unlock()
	_ = c.socket.SetDeadline(time.Time{})
	defer c.server.remove(c)
	nc := c.socket.Detach()
	l := &singleListener{conn: &replayConn{Conn: nc, in: prefixedReader{data: data, Reader: pausingReader{nc, c.server}}}}
	_ = h2.Serve(l)    // starts a goroutine for the connection, and returns when Accept fails
	if l.conn != nil { // h2 is shut down
		_ = nc.Close()
	}
}

// pausingReader applies Server.AwaitMemory. HTTP/2 cannot take a window back, so only TCP can stop the client.
type pausingReader struct {
	conn   net.Conn
	server *Server
}

func (r pausingReader) Read(p []byte) (int, error) {
	n, err := r.conn.Read(p)
	if n > maxUnpausedRead && r.server.AwaitMemory != nil {
		r.server.AwaitMemory(n, &r.server.openWindows)
	}
	return n, err
}

// replayConn is a connection whose first bytes have been read before.
type replayConn struct {
	net.Conn
	in prefixedReader
}

func (r *replayConn) Read(p []byte) (int, error) { return r.in.Read(p) }

// singleListener accepts one connection.
type singleListener struct{ conn net.Conn }

func (l *singleListener) Accept() (net.Conn, error) {
	c := l.conn
	if c == nil {
		return nil, net.ErrClosed
	}
	l.conn = nil
	return c, nil
}

func (l *singleListener) Close() error { return nil }

func (l *singleListener) Addr() net.Addr { return &net.TCPAddr{} }
