package fwatchdog_test

import (
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestWaitForMemoryShows(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, "max_inflight=5", "max_queue=5", "exec_timeout=0")
	const path = "/take?mib=130&ms=1000"
	if timing := w.do("GET", path, "").Header.Get("Server-Timing"); timing != "" {
		t.Errorf("a request that has not waited has Server-Timing: %s", timing)
	}
	eventually(t, "one of two requests waits for the other", func() bool {
		timings := make(chan string, 2)
		for range 2 {
			go func() { timings <- w.do("GET", path, "").Header.Get("Server-Timing") }()
		}
		return strings.Contains(<-timings+<-timings, "fwatchdog-memory;dur=")
	})
	w.WaitLog("s (memory)")
	w.WaitLog("MiB, so 1 fits into 256 MiB")
	for _, name := range []string{`watchdog_wait_seconds_sum{cause="memory"}`, `watchdog_held_seconds_total{cause="memory"}`, "watchdog_idle_memory_bytes"} {
		if v := w.metric(name); v <= 0 {
			t.Errorf("%s is %v", name, v)
		}
	}
	if need := w.metric("watchdog_request_memory_bytes") / mib; need < 120 || need > 150 {
		t.Errorf("a request needs %.0f MiB", need)
	}
}

func TestFirstRequestAfterReadinessDoesNotWait(t *testing.T) {
	t.Parallel()
	for range 10 {
		w := start(t, "mode=http", "fprocess="+child(t, "hog"))
		// Without a pause, so that the request follows the first 200 at once.
		for end := time.Now().Add(programtest.WaitTimeout); w.status("/_/ready") != 200 && time.Now().Before(end); {
		}
		r := w.do("GET", "/take", "")
		if wantBody(t, r, "taken"); r.Header.Get("Server-Timing") != "" {
			t.Fatalf("Server-Timing: %s", r.Header.Get("Server-Timing"))
		}
	}
}
