package watchdog

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestInprocTimeoutDoesNotWaitForTheHandler(t *testing.T) {
	t.Parallel()
	leave, done := make(chan struct{}), make(chan struct{})
	var late atomic.Value
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		defer close(done)
		<-r.Context().Done()
		<-leave
		w.Header().Set("Late", "yes")
		_, err := io.WriteString(w, "too late")
		late.Store(fmt.Sprint(err))
	}, "exec_timeout=50ms", "max_inflight=1")
	resp, body := get(t, w.url)
	if resp.StatusCode != http.StatusGatewayTimeout || resp.Header.Get(contract.HeaderInternalResponse) != contract.InternalHeaderWatchdog {
		t.Errorf("%d %q %v", resp.StatusCode, body, resp.Header)
	}
	if resp, _ := get(t, w.url); resp.StatusCode != http.StatusTooManyRequests {
		t.Errorf("the slot of the running handler was freed: %d", resp.StatusCode)
	}
	close(leave)
	<-done
	if late.Load() != http.ErrHandlerTimeout.Error() {
		t.Errorf("a late write returned %v", late.Load())
	}
	programtest.Eventually(t, "the slot is free", func() bool { return w.admission.Stats().InFlight == 0 })
}

// The headers become environment variables of the process, whose size is limited.
func TestHeadersTooLargeForAProcess(t *testing.T) {
	t.Parallel()
	cfg, err := FromEnv([]string{"port=0", "metrics_port=0", "fprocess=cat", "log_format=json", "healthcheck_interval=0",
		"TMPDIR=" + t.TempDir(), "PATH=/bin:/usr/bin"}, ModeClassic)
	if err != nil {
		t.Fatal(err)
	}
	w := start(t, cfg)
	resp, body := get(t, w.url, "Much", strings.Repeat("x", 200<<10))
	if resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("%d %q", resp.StatusCode, body)
	}
	get(t, w.url)
	programtest.Eventually(t, "the lines of mode classic are logged as JSON", func() bool {
		return strings.Contains(w.output.String(), `"msg":"Forking fprocess."`)
	})
}
