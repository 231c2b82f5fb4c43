package fwatchdog_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// The dialer stands for a Service that sends only the first connection to the full pod.
func TestRejectedGRPCClientReachesAnotherPod(t *testing.T) {
	t.Parallel()
	full, idle := startGRPC(t, "max_inflight=1"), startGRPC(t)
	var connected atomic.Bool
	c := dialGRPC(t, full.Addr, grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		if connected.Swap(true) {
			addr = idle.Addr
		}
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}))
	running := c.open().echo("a")
	_, err := c.call(numbered(200 << 10))
	wantCode(t, err, codes.Unavailable, "Concurrent request limit exceeded")
	eventually(t, "the idle pod serves a call", func() bool {
		_, err := c.call("b")
		return err == nil
	})
	running.echo("on the old connection").finish()
}
