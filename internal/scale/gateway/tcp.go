package gateway

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/memory"
)

// tcpServer forwards connections of one port to the function without interpreting them. Each one
// counts as an upgraded connection does.
type tcpServer struct {
	g    *Gateway
	ref  function.Ref
	port int // as in serviceHandler

	mu     sync.Mutex
	conns  map[net.Conn]struct{}
	closed bool
	done   sync.WaitGroup
}

func newTCPServer(g *Gateway, ref function.Ref, port int) *tcpServer {
	return &tcpServer{g: g, ref: ref, port: port, conns: map[net.Conn]struct{}{}}
}

func (s *tcpServer) trackConn(conn net.Conn) (accepted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return false
	}
	s.conns[conn] = struct{}{}
	s.done.Add(1)
	return true
}

func (s *tcpServer) serve(client net.Conn) {
	defer s.done.Done()
	defer func() {
		_ = client.Close()
		s.mu.Lock()
		delete(s.conns, client)
		s.mu.Unlock()
	}()
	if err := s.forward(client); err != nil && !errors.Is(err, errClientGone) {
		s.g.cfg.Log.Warn("connection to a function's Service closed", "function", s.ref.String(), "error", err)
	}
}

// forward waits for a pod, and returns when the connection to it has ended.
func (s *tcpServer) forward(client net.Conn) error {
	e := s.g.cfg.Fleet.Get(s.ref)
	if e == nil {
		return function.ErrNotFound
	}
	if s.hidesConnection(client, &e.Function().Spec.Access) {
		s.g.RecordError(s.ref, errPrivate)
		return nil
	}
	d, w, start := s.g.dispatch.DispatcherFor(e), dispatch.Waiter{Port: s.port}, time.Now()
	status := http.StatusServiceUnavailable
	defer func() {
		s.g.metrics.observe(d.Name(), status, time.Since(start))
		d.CountOutcome(time.Now(), status == http.StatusServiceUnavailable)
		if !w.IsLongLived() {
			d.CountFinished(false)
		}
	}()
	var held connectionMemory
	if !held.admit(d, memory.Size{Heap: requestOverhead}) {
		s.g.RecordError(s.ref, errNoMemory)
		return nil
	}
	defer held.release()
	if err := d.Admit(&w, true); err != nil {
		return err
	}
	if !w.HasSlot() && !held.beginWait(d, &w) {
		d.Cancel(&w)
		s.g.RecordError(s.ref, errNoMemory)
		return nil
	}
	if !w.HasSlot() && e.Function().Observed {
		d.ExpectLongLived(&w)
	}
	ctx, stopWatching := watchClient(s.g.dispatch.Context(), client)
	upstream, err := dialPod(ctx, d, &w)
	held.endWait(d)
	if err != nil && errors.Is(context.Cause(ctx), errClientGone) {
		status, err = contract.StatusClientClosed, errClientGone
	}
	stopWatching()
	if err != nil {
		return err
	}
	defer upstream.Close()
	status = http.StatusSwitchingProtocols // as for upgraded connections
	proxy.Tunnel(client, upstream, convertToLongLived(d, &w), &held)
	d.Release(&w, dispatch.ResultHandled)
	return nil
}

// dialPod waits until a pod accepts a connection. Without an error, w has a slot.
func dialPod(ctx context.Context, d *dispatch.Dispatcher, w *dispatch.Waiter) (net.Conn, error) {
	for {
		if !w.HasSlot() {
			if err := d.Wait(ctx, w); err != nil {
				return nil, err
			}
		}
		result := dispatch.ResultNotSent
		if to := w.Destination(); to != nil {
			upstream, err := net.DialTimeout("tcp", to.Addr, dispatch.DialTimeout)
			if err == nil {
				return upstream, nil
			}
			if os.IsTimeout(err) && w.Port == 0 { // as with a lost node
				result = dispatch.ResultUnreachable
			}
		}
		d.Release(w, result)
		if err := awaitPort(ctx, w); err != nil {
			return nil, err
		}
	}
}

// watchClient returns a context that ends when the client resets its connection, or closes it without having
// sent anything. A client that has sent data and closed its side may still wait for the response.
func watchClient(parent context.Context, client net.Conn) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		if peek(client, 1, func([]byte) bool { return false }) == errClientGone {
			cancel(errClientGone)
		}
	}()
	return ctx, func() {
		_ = client.SetReadDeadline(time.Unix(1, 0))
		<-stopped
		_ = client.SetReadDeadline(time.Time{})
		cancel(nil)
	}
}

// Shutdown takes no more connections, and waits for the open ones.
func (s *tcpServer) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	done := make(chan struct{})
	go func() {
		s.done.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *tcpServer) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for conn := range s.conns {
		_ = conn.Close()
	}
	return nil
}
