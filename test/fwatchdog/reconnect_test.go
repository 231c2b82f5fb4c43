package fwatchdog_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// A GOAWAY would fail the requests that are on their way. This client would connect again after one.
func TestRejectionKeepsHTTP2Connection(t *testing.T) {
	t.Parallel()
	var dials atomic.Int32
	c := dialGRPC(t, startGRPC(t, "max_inflight=1").Addr, grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}))
	running := c.open().echo("a")
	before := dials.Load()
	for range 10 {
		_, err := c.call(numbered(200 << 10))
		wantCode(t, err, codes.Unavailable, "Concurrent request limit exceeded")
	}
	running.echo("b").finish()
	if n := dials.Load() - before; n != 0 {
		t.Errorf("the client had to connect %d more times", n)
	}
}

func TestRequestThatHasWaitedEndsItsConnection(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=1", "max_queue=1")
	if w.send(rawHead("GET", "/", "alone")).response().Close {
		t.Error("a request that has not waited ends its connection")
	}
	release := w.hold("first")
	waiting := w.send(rawHead("GET", "/", "second"))
	w.waitMetric("watchdog_queue_depth", 1)
	release()
	if r := waiting.response(); r.StatusCode != 200 || !r.Close {
		t.Errorf("got %d, and the connection ends: %t", r.StatusCode, r.Close)
	}
}
