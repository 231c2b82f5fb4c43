// Package proxy forwards HTTP/1.1 requests to an upstream: fwatchdog uses it to
// reach its handler, and the gateway to reach pods. A request with a small body
// needs no extra goroutine: the goroutine that handles it writes it to a reused
// connection in one piece, reads the response with a strict parser and copies it to
// the client.
//
// httputil.ReverseProxy with http.Transport needs four goroutine switches for each
// request instead of one wait for the socket, copies the request and its headers, and
// allocates 32 KiB for each body. BenchmarkProxy compares the two. reverseproxy_test.go
// sends the same bytes through both, and docs/reference/http.md describes what is forwarded
// and rejected. Features that neither program needs, such as TLS, do not belong here.
//
// Deadlines are set on the connection, without timers or contexts. A response is flushed
// when the next read would block, so that a complete one is sent in one write.
//
// The entry points are Serve (proxy.go) and SendTo (request.go). Both use
// exchange.go, which uses pool.go for connections, message.go for heads, and upload.go and body.go for bodies.
// HTTP/2 is in http2.go and uses net/http's client; protocols.go decides when. abandon.go follows requests without a client.
package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// defaultIdleTimeout is much shorter than the timeouts of servers (gunicorn
	// 2 s, Node 5 s), so that no request is sent on a connection that is being
	// closed.
	defaultIdleTimeout = 500 * time.Millisecond
	// longKeepAliveIdleTimeout replaces it for servers such as nginx (75 s). Since their timeout can
	// be configured, only requests that may be repeated use the additional time.
	longKeepAliveIdleTimeout = 30 * time.Second
	// defaultDialTimeout applies when the request has no deadline.
	defaultDialTimeout = 30 * time.Second
)

var (
	// ErrUnreachable means that no connection to the upstream could be opened. The
	// upstream has not received any part of the request.
	ErrUnreachable = errors.New("upstream unreachable")
	// ErrBadResponse means that the upstream did not send a valid HTTP response, or
	// closed the connection before the response was complete.
	ErrBadResponse = errors.New("upstream sent no valid response")
)

// ReusePolicy says when a connection to the upstream is used for another request.
type ReusePolicy uint8

const (
	// ReuseAuto reuses it after a request with a body only if the server is known to read bodies.
	ReuseAuto ReusePolicy = iota
	// ReuseAlways trusts the server to read bodies and to announce when it closes a connection.
	ReuseAlways
	// ReuseNever opens a connection for each request.
	ReuseNever
)

// Proxy sends requests to one upstream, with Serve or Request.SendTo. Set the
// fields before the first use. All methods are safe for concurrent use.
type Proxy struct {
	// BufferBody makes Serve read the complete request body before it connects to
	// the upstream, and send it with a Content-Length even if it was chunked.
	// This does not apply to gRPC calls.
	BufferBody bool
	// Memory holds these bodies.
	Memory requestbody.Allocator
	// HTTP2 lets Serve use HTTP/2 without TLS: for requests that arrived with HTTP/2 if the
	// upstream speaks it, and for all requests if it speaks nothing else.
	HTTP2 bool
	// MaxBody limits the request bodies of Serve, in bytes; 0 means no limit.
	MaxBody int64
	// Reuse applies to Serve.
	Reuse ReusePolicy
	// OnConnect, if set, is called for each new connection that can carry requests.
	OnConnect func()
	// Vet, if set, must allow each new connection before it is opened. If it returns holds, that is asked afterwards,
	// and the connection is replaced if it returns false.
	Vet func(context.Context) (holds func() bool, err error)
	// Divert, if set, may name another address than the upstream's for a request of Serve, which then gets a connection
	// of its own. It returns "" for all others.
	Divert func(http.ResponseWriter, *http.Request) string
	// Outside, if set, opens the connections for some requests of Serve.
	Outside OutsideDialer
	// Follower, if set, gets the requests that Serve gives up while the upstream may be working on them. The
	// upstream sees the disconnect, but can still answer.
	Follower AbandonedTracker
	// HideDisconnect hides that disconnect from an upstream that has received all of the request. It needs a Follower.
	HideDisconnect bool
	// KeepUnsent makes Serve give a request its body back after ErrUnreachable, if it can. See IsUnsent.
	KeepUnsent bool
	// IdleTimeout is how long an unused connection is kept; 0 means half a second,
	// which is shorter than the timeouts of common servers, or longKeepAliveIdleTimeout.
	// exchange.maxIdle says which requests use it for that long.
	IdleTimeout time.Duration
	// MaxIdle limits the number of unused connections; 0 means no limit.
	MaxIdle int
	// DialTimeout limits a dial, without the lookup of a name; 0 is the request's deadline,
	// or 30 seconds if it has none.
	DialTimeout time.Duration
	// UnacknowledgedTimeout is how long data and keep-alive probes may remain
	// unacknowledged before the connection counts as broken. This detects machines
	// that have failed without closing their connections. 0 is the kernel's
	// default, about 15 minutes.
	UnacknowledgedTimeout time.Duration
	// Dials counts the attempts to open a connection that can carry requests.
	Dials DialCounter
	// Checks has the connections of CheckListening, which are not in Dials.
	Checks RecentChecks

	network, address string                 // as given to New; connect to Address
	moved            atomic.Pointer[string] // the address of SetAddress, or nil
	host             string                 // Host header of requests that have none
	base             string                 // prefix of every path: empty, or a path without a trailing slash

	pool      idleConnPool
	tunnels   openTunnels
	server    serverInfo
	abandoned sync.Map // its keys are the *AbandonedRequest in Wait

	userTimeouts userTimeouts
	interrupted  atomic.Bool            // see MarkUpstreamStopping
	source       atomic.Pointer[source] // nil before the first outside connection, and after its loss

	protocols protocolProbes
	// The clients for HTTP/2 are nil until they are used.
	http2, outsideHTTP2 atomic.Pointer[http.Transport]
}

// DialCounter counts attempts to connect.
type DialCounter struct{ Begun, Ended atomic.Int64 }

// New returns a Proxy for http://host:port/base or unix:///path.sock. It does not
// open a connection.
func New(upstream string) (*Proxy, error) {
	u, err := url.Parse(upstream)
	if err != nil {
		return nil, fmt.Errorf("upstream: %w", err)
	}
	p := &Proxy{}
	p.pool.proxy = p
	switch {
	case u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.Opaque != "":
		return nil, fmt.Errorf("upstream %q: only host, port and path can be given", upstream)
	case u.Scheme == "unix":
		if u.Host != "" || u.Path == "" || u.Path == "/" {
			return nil, fmt.Errorf("upstream %q: expected unix:///path/to.sock", upstream)
		}
		p.network, p.address, p.host = "unix", u.Path, "localhost"
	case u.Scheme == "http":
		if u.Hostname() == "" {
			return nil, fmt.Errorf("upstream %q: the host is missing", upstream)
		}
		port := u.Port()
		if port == "" {
			port = "80"
		}
		p.network, p.address, p.host = "tcp", net.JoinHostPort(u.Hostname(), port), u.Host
		p.base = strings.TrimRight(u.EscapedPath(), "/")
	default:
		return nil, fmt.Errorf("upstream %q: expected http://host:port or unix:///path.sock", upstream)
	}
	return p, nil
}

// Serve sends r to the upstream and writes the response to w. The deadline exec
// applies to the complete request. So does the deadline write, unless the response
// is an event stream. Neither applies to an upgraded connection. A zero time means
// no deadline.
//
// The error is nil if the response is complete, and after an upgrade. Otherwise it
// is or wraps context.Canceled (the client has disconnected),
// context.DeadlineExceeded, ErrUnreachable, ErrNoOutsideRoute, ErrBadResponse or a *requestbody.Error.
// Then either nothing was written to w, or a part of the response was, and the
// caller must abort the connection. If the client has not sent its complete body,
// Serve has already set Connection: close in the header of w.
func (p *Proxy) Serve(w http.ResponseWriter, r *http.Request, exec, write time.Time) error {
	return p.ServeIfAccepted(w, r, exec, write, nil)
}

// ServeIfAccepted is Serve with Request.AcceptResponse. After ErrRejected, a request without a body can be served again.
func (p *Proxy) ServeIfAccepted(w http.ResponseWriter, r *http.Request, exec, write time.Time, accept func(status int, header ResponseHeader) bool) error {
	x := newExchange()
	defer x.release()
	req := &x.own
	req.w, req.r, req.MaxBody, req.HTTP2 = w, r, p.MaxBody, p.HTTP2
	req.Reuse, req.AcceptResponse = p.Reuse, accept
	x.route = p.routeOf(w, r)
	if x.route.divertedAddress != "" {
		req.Reuse, req.HTTP2 = ReuseNever, false
	}
	if p.BufferBody && hasBody(r) && !grpccall.IsGRPC(r) {
		body := p.Memory.NewBuffer(nil)
		defer body.Close()
		if err := req.readAll(body); err != nil {
			return err
		}
	} else if err := req.bufferBodyForOneAttempt(); err != nil {
		return err
	}
	x.begin(p, req)
	x.execDeadline, x.writeDeadline = exec, write
	_, err := x.forward()
	if p.KeepUnsent && errors.Is(err, ErrUnreachable) && req.rewindBody(p.BufferBody) {
		return unsentError{err}
	}
	return err
}

// StopReuse closes the idle connections. From then on, connections are closed after
// each request. Running requests and upgraded connections continue.
func (p *Proxy) StopReuse() {
	p.pool.close()
	p.closeIdleHTTP2()
}

// Close closes the idle, the upgraded and the abandoned connections. Running requests continue.
// Later requests open new connections.
func (p *Proxy) Close() {
	p.StopReuse()
	p.tunnels.close()
	p.dropAbandoned()
}

// dial opens a connection. deadline may be zero.
func (p *Proxy) dial(ctx context.Context, deadline time.Time) (*conn, error) {
	return p.dialAt(ctx, route{}, deadline)
}

// dialAt is dial for any route.
func (p *Proxy) dialAt(ctx context.Context, via route, deadline time.Time) (*conn, error) {
	d := net.Dialer{Deadline: deadline, Timeout: p.DialTimeout}
	if p.UnacknowledgedTimeout > 0 && p.network == "tcp" {
		d.KeepAliveConfig = net.KeepAliveConfig{Enable: true, Idle: p.UnacknowledgedTimeout / 3, Interval: p.UnacknowledgedTimeout / 3, Count: 3}
		d.Control = func(_, _ string, raw syscall.RawConn) error {
			// This option overrides Count above (tcp(7)).
			return raw.Control(func(fd uintptr) {
				setUserTimeout(int(fd), p.UnacknowledgedTimeout)
			})
		}
	}
	if deadline.IsZero() && d.Timeout == 0 {
		d.Timeout = defaultDialTimeout
	}
	moved := p.moved.Load()
	nc, err := p.dialVerified(ctx, &d, via)
	if err == nil {
		p.server.countConnection()
		if p.OnConnect != nil {
			p.OnConnect()
		}
		c, err := newConn(nc)
		if err == nil {
			c.moved, c.followed, c.hidden = moved, p.Follower != nil, p.HideDisconnect
			c.timeouts = &p.userTimeouts
			c.outside = via.outside
		}
		return c, err
	}
	if errors.Is(err, ErrNoOutsideRoute) {
		return nil, err
	}
	if ctx.Err() == nil {
		p.server.markUnreachable()
	}
	p.protocols.reset()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return nil, context.DeadlineExceeded
	}
	return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
}

// dialVerified returns the first connection that Vet accepts.
func (p *Proxy) dialVerified(ctx context.Context, d *net.Dialer, via route) (c net.Conn, err error) {
	for {
		var holds func() bool
		if p.Vet != nil {
			holds, err = p.Vet(ctx)
			if err != nil {
				return nil, err
			}
		}
		p.Dials.Begun.Add(1)
		c, err = p.dialRoute(ctx, *d, via)
		p.Dials.Ended.Add(1)
		if err != nil || holds == nil || holds() {
			return c, err
		}
		_ = c.Close()
	}
}

// conn is a connection to the upstream.
type conn struct {
	*socket.Conn
	moved     *string // Proxy.moved before the dial
	outside   bool    // of its route
	idleSince time.Time
	place     socket.LoopAffinity // when it last became idle
	sent      int64               // bytes written, except those of Conn.WriteBeforeNextRead
	limited   bool                // socket.LimitBuffers was called
	timeouts  *userTimeouts       // of its Proxy
	// shortWait is the deadline that setCoarseDeadline has set, and zero after any other one.
	shortWait time.Time
	// responding means that the response to a request with an upload has begun.
	responding atomic.Bool

	followed, hidden bool       // the Proxy has a Follower, and HideDisconnect
	mu               sync.Mutex // orders interrupt and changes of the deadlines
	interrupted      atomic.Bool
}

func newConn(nc net.Conn) (*conn, error) {
	s, err := socket.New(nc)
	if err != nil {
		nc.Close()
		return nil, err
	}
	return &conn{Conn: s}, nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.timeouts.forget(c.Conn.Conn)
	return c.Conn.Close()
}

// Write implements io.Writer.
func (c *conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.sent += int64(n)
	return n, err
}

// totalSent returns how many bytes were written.
func (c *conn) totalSent() int64 { return c.sent + int64(c.RequestBytesWritten()) }

// endRequest must be called before the next Conn.WriteBeforeNextRead.
func (c *conn) endRequest() {
	c.sent = c.totalSent()
	c.WriteBeforeNextRead(nil)
}

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	return c.setDeadline(net.Conn.SetDeadline, t)
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	return c.setDeadline(net.Conn.SetReadDeadline, t)
}

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.setDeadline(net.Conn.SetWriteDeadline, t)
}

// setDeadline calls set, unless that would undo interrupt.
func (c *conn) setDeadline(set func(net.Conn, time.Time) error, t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shortWait = (time.Time{})
	if c.interrupted.Load() {
		return net.ErrClosed
	}
	return set(c.Conn.Conn, t)
}

// bindToTask is BindToTask, which may remove the deadlines.
func (c *conn) bindToTask(t *socket.Task) {
	if c.place != t.Affinity() {
		c.shortWait = time.Time{}
	}
	c.BindToTask(t)
}

// setCoarseDeadline sets a deadline between d and 2*d after now, or limit if that is earlier. It
// normally does nothing for a connection that is used all the time.
func (c *conn) setCoarseDeadline(now time.Time, d time.Duration, limit time.Time) {
	latest := now.Add(2 * d)
	if !limit.IsZero() && limit.Before(latest) {
		_ = c.SetDeadline(limit)
	} else if c.shortWait.Sub(now) < d {
		_ = c.Conn.SetDeadline(latest)
		c.shortWait = latest
	}
}

// writeBoth sends a and b in one system call, if the socket accepts them.
func (c *conn) writeBoth(a, b []byte) error {
	n, err := c.TryWriteAll([][]byte{a, b}, socket.HintUnknown)
	c.sent += int64(n)
	if err == nil && n < len(a) {
		_, err = c.Write(a[n:])
	}
	if err == nil {
		_, err = c.Write(b[max(0, n-len(a)):])
	}
	return err
}

// ackedBytes returns how many of the written bytes the upstream's kernel has
// acknowledged. ok is false if this kernel does not report it.
func (c *conn) ackedBytes() (n int64, ok bool) {
	_ = c.Raw.Control(func(fd uintptr) { n, ok = bytesAcked(int(fd)) })
	return n, ok
}

// abort ends the use of the connection while other goroutines may use it. Their reads and
// writes fail immediately.
func (c *conn) abort() {
	if c.followed && !c.responding.Load() {
		c.interrupt()
	} else {
		c.Conn.Close()
	}
}

// interrupt lets all reads and writes time out, and leaves the connection open for exchange.abandon. Only its first
// call has an effect.
func (c *conn) interrupt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.interrupted.Swap(true) {
		return
	}
	_ = c.Conn.SetDeadline(time.Unix(1, 0))
	if !c.hidden {
		c.closeWrite()
	}
}

// closeWrite closes the sending side. Until the upstream writes, it cannot tell that from a disconnect.
func (c *conn) closeWrite() { closeWrite(c.Conn.Conn) }

func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
}

// onClientDisconnect is called by any goroutine when the client has disconnected. If that was after the end of the
// response, the part of the body that it has sent before must still reach the upstream.
func (c *conn) onClientDisconnect() {
	if c.responding.Load() {
		_ = c.Conn.SetReadDeadline(time.Unix(1, 0))
	} else {
		c.abort()
	}
}
