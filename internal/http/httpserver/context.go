package httpserver

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync"
)

// requestContext is the context of a request. It is canceled when the client closes its side of
// the connection, or when the handler has returned. The connection is watched only if somebody
// has called Done or AfterFunc, which package context does for every derived context that can
// be canceled.
type requestContext struct {
	context.Context // has the values of the connection
	conn            *conn

	mu       sync.Mutex
	canceled bool
	expired  bool            // canceled by ExpireContext
	inner    context.Context // nil until somebody needs its Done
	cancel   context.CancelFunc
	watched  bool
}

func newRequestContext(c *conn) *requestContext {
	return &requestContext{Context: context.Background(), conn: c}
}

// hasWaiters reports whether somebody has called Done or AfterFunc.
func (x *requestContext) hasWaiters() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.inner != nil
}

// Done implements context.Context. Most waits of a handler begin with it.
func (x *requestContext) Done() <-chan struct{} {
	x.conn.socket.Task().MarkBlocking()
	return x.cancelableContext().Done()
}

// AfterFunc lets package context propagate the end without a goroutine.
func (x *requestContext) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(x.cancelableContext(), f)
}

func (x *requestContext) cancelableContext() context.Context {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.inner != nil {
		return x.inner
	}
	x.inner, x.cancel = context.WithCancel(context.Background())
	if x.canceled {
		x.cancel()
		return x.inner
	}
	x.watched = x.conn.socket.WatchDisconnect(x, false)
	return x.inner
}

// Err implements context.Context.
func (x *requestContext) Err() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case x.expired:
		return context.DeadlineExceeded
	case x.canceled:
		return context.Canceled
	}
	return nil
}

// Disconnected implements socket.DisconnectWatcher.
func (x *requestContext) Disconnected() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.cancelLocked()
}

// finish cancels the context because the request has ended.
func (x *requestContext) finish() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.unwatchConnLocked()
	x.cancelLocked()
}

// unwatchConn is called when the connection is used for something else.
func (x *requestContext) unwatchConn() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.unwatchConnLocked()
}

func (x *requestContext) unwatchConnLocked() {
	if x.watched {
		x.watched = false
		x.conn.socket.UnwatchDisconnect(x)
	}
}

func (x *requestContext) cancelLocked() {
	x.canceled = true
	if x.cancel != nil {
		x.cancel()
	}
}

// ExpireContext ends the context of the request that w responds to with context.DeadlineExceeded, unless
// it has ended. The response can still be written. If w does not come from a Server, ExpireContext does
// nothing.
func ExpireContext(w http.ResponseWriter) {
	r := unwrapResponse(w)
	if r == nil {
		return
	}
	r.ctx.mu.Lock()
	defer r.ctx.mu.Unlock()
	if !r.ctx.canceled {
		r.ctx.expired = true
		r.ctx.cancelLocked()
	}
}

// ClientDisconnected reports whether the client of the request that w responds to has disconnected. The
// context of the request is canceled soon after that. If w does not come from a Server,
// Disconnected returns false.
func ClientDisconnected(w http.ResponseWriter) bool {
	r := unwrapResponse(w)
	return r != nil && r.conn.socket.ClosedByPeer()
}

// LocalPort returns the port at which the request that w responds to has arrived, or "" if w does not come from a Server.
func LocalPort(w http.ResponseWriter) string {
	r := unwrapResponse(w)
	if r == nil {
		return ""
	}
	_, port, _ := net.SplitHostPort(r.conn.socket.LocalAddr().String()) // it is empty after an error
	return port
}

// CheckClient cancels the context of the request that w responds to, like a disconnect, if hasLeft is true for the two ends
// of its connection. If w does not come from a Server, CheckClient does nothing.
func CheckClient(w http.ResponseWriter, hasLeft func(client, server netip.AddrPort) bool) {
	r := unwrapResponse(w)
	if r == nil {
		return
	}
	client, clientErr := netip.ParseAddrPort(r.conn.remote)
	server, serverErr := netip.ParseAddrPort(r.conn.socket.LocalAddr().String())
	if clientErr == nil && serverErr == nil && hasLeft(client, server) {
		r.ctx.Disconnected()
	}
}
