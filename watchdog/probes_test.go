package watchdog

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestProbesShareOneRequestOfReadyPath(t *testing.T) {
	t.Parallel()
	var requests, code atomic.Int32
	code.Store(http.StatusOK) // otherwise start would not succeed
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ready" {
			if requests.Add(1); len(r.Header) != 0 {
				t.Errorf("the request has headers of a probe: %v", r.Header)
			}
			time.Sleep(20 * time.Millisecond)
			w.WriteHeader(int(code.Load()))
		}
	}, "ready_path=/ready")
	status := func(want int) func() bool {
		return func() bool {
			resp, _ := get(t, w.url+contract.ReadyPath)
			return resp.StatusCode == want
		}
	}
	code.Store(http.StatusTeapot)
	programtest.Eventually(t, "/_/ready returns the status", status(http.StatusTeapot))
	requests.Store(0)
	begin := time.Now()
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() {
			if resp, _ := get(t, w.url+contract.ReadyPath); resp.StatusCode != http.StatusTeapot {
				t.Errorf("/_/ready returned %d, the function 418", resp.StatusCode)
			}
		})
	}
	all.Wait()
	if n, most := requests.Load(), 2+int32(time.Since(begin)/readyPathTTL); n > most {
		t.Errorf("50 probes caused %d requests, want at most %d", n, most)
	}
	code.Store(http.StatusOK)
	programtest.Eventually(t, "/_/ready returns the new status", status(http.StatusOK))
	if _, body := get(t, w.metrics); strings.Contains(body, `code="418"`) {
		t.Error("the requests of ready_path are counted in the metrics")
	}
}

func TestReadyWithQueue(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo, "max_queue=4")
	ready := func(status int, reason string) {
		t.Helper()
		resp, body := get(t, b.url+contract.ReadyPath)
		if resp.StatusCode != status || body != reason || resp.Header.Get(contract.HeaderMaxQueue) != "4" || resp.Header.Get(contract.HeaderMaxInflight) != "1" {
			t.Errorf("%d %q %v, want %d %q", resp.StatusCode, body, resp.Header, status, reason)
		}
	}
	ready(200, "ready") // the slot is taken, but requests may wait
	var clients []*client
	for i := range 4 {
		clients = append(clients, b.enqueue(i+1, post("", "5byte")))
		if i < 2 {
			ready(200, "ready")
		} else {
			ready(429, fmt.Sprintf("%d requests wait, ready_queue is 2", i+1))
		}
	}
	b.release()
	for _, c := range clients {
		c.want(200, "5byte")
	}
	ready(200, "ready")
}

func TestReadinessLog(t *testing.T) {
	var lines []string
	l := newReadinessLog(func(_ slog.Level, format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) })
	now := time.Unix(0, 0)
	observe := func(status int, reason string, times int) {
		for range times {
			l.observe(now, status, reason)
			now = now.Add(readinessPollInterval)
		}
	}
	observe(200, "ready", 3)
	observe(429, "3 requests wait, ready_queue is 2", 3)
	observe(429, "4 requests wait, ready_queue is 2", 3)
	observe(503, "memory: threshold exceeded", 3)
	observe(200, "ready", 3)
	want := []string{
		"/_/ready returns 429: 3 requests wait, ready_queue is 2",
		"/_/ready returns 503: memory: threshold exceeded",
		"/_/ready returns 200 again",
	}
	if !slices.Equal(lines, want) {
		t.Errorf("got  %q\nwant %q", lines, want)
	}
}

func TestReadinessLogIsRateLimited(t *testing.T) {
	var lines []string
	l := newReadinessLog(func(_ slog.Level, format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) })
	now := time.Unix(0, 0)
	const hour = int(time.Hour / readinessPollInterval)
	for i := range hour {
		l.observe(now, []int{200, 429}[i/3%2], "max_inflight reached")
		now = now.Add(readinessPollInterval)
	}
	if n, most := len(lines), readinessLogBurst+int(time.Hour/readinessLogInterval)+1; n > most || n < most/2 {
		t.Errorf("%d lines, want at most %d", n, most)
	}
	if last := lines[len(lines)-1]; !strings.Contains(last, " changes ") {
		t.Errorf("%q does not say how often readiness changed", last)
	}
	for range 2 * readinessLogInterval / readinessPollInterval {
		l.observe(now, 429, "max_inflight reached")
		now = now.Add(readinessPollInterval)
	}
	if l.logged != 429 {
		t.Error("the final state is not logged")
	}
	// After a quiet period, a burst is possible again.
	lines, now = nil, now.Add(readinessLogBurst*readinessLogInterval)
	for i := range readinessLogBurst {
		l.observe(now, []int{200, 429}[i%2], "max_inflight reached")
	}
	if len(lines) != readinessLogBurst {
		t.Errorf("%d lines after a quiet period, want %d", len(lines), readinessLogBurst)
	}
}

func TestReadinessIsLoggedWithoutProbes(t *testing.T) {
	t.Parallel()
	entered, leave := make(chan struct{}), make(chan struct{})
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) { entered <- struct{}{}; <-leave }, "max_inflight=1")
	wait := occupy(t, w.url, 1, entered)
	logged := func(line string) {
		t.Helper()
		programtest.Eventually(t, line, func() bool { return strings.Contains(w.output.String(), line+"\n") })
	}
	logged("/_/ready returns 429: max_inflight reached")
	close(leave)
	wait()
	logged("/_/ready returns 200 again")
}
