package fwatchdog_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

//test:race
//test:slow
func TestAbandonedRequestKeepsHandlerAwake(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=1", "hide_disconnect=true", "handler_idle_timeout=500ms", "awake_while_busy=false")
	gate := filepath.Join(t.TempDir(), "gate")
	p := w.begin("GET", "/file?name="+gate, "", "X-Id: job")
	w.waitReceived("job")
	p.cancel()
	w.WaitLog("GET /file is still open")
	w.waitMetric("http_requests_in_flight", 1)
	writeFile(t, gate, "")
	w.waitMetric("http_requests_in_flight", 0)
	w.waitProcesses(0)
}

func TestAbandonedCallOutlastsItsDeadline(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "max_inflight=1", "hide_disconnect=true", "shutdown_timeout=100ms", "kill_grace=100ms")
	c := dialGRPC(t, w.Addr)
	eventually(t, "a call that has timed out keeps the slot", func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, 200*time.Millisecond)
		defer cancel()
		_, err := c.with(ctx).call("hang")
		return status.Code(err) == codes.Unavailable && w.metric(`http_requests_total{code="499",method="post"}`) > 0
	})
	w.Signal(sigterm)
	w.WaitLog("aborting 1 requests")
	w.wantExit(0)
}
