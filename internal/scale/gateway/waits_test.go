package gateway

import (
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestWaitShowsWithItsCause(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.put("f", 0)
	timing := func() string {
		res, _ := s.send("GET", "/f/", nil)
		return strings.Join(res.header["Server-Timing"], ", ")
	}
	first := make(chan string, 1)
	go func() { first <- timing() }()
	s.awaitQueued("f", 1)
	s.put("f", 1, noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Server-Timing", "db;dur=1") })))
	if got := <-first; !strings.Contains(got, "db;dur=1") || !strings.Contains(got, "weir-start;dur=") {
		t.Errorf("after a wait: %q", got)
	}
	if got := timing(); got != "db;dur=1" {
		t.Errorf("without a wait: %q", got)
	}
	programtest.Eventually(t, "both are logged", func() bool { return strings.Count(s.log.String(), "msg=request ") == 2 })
	if n := strings.Count(s.log.String(), "wait_seconds.start="); n != 1 {
		t.Errorf("%d log lines have a wait", n)
	}
	checkMetrics(t, gather(t, s.g), map[string]float64{`weir_wait_seconds{cause="start",function_name="f.ns"}`: 1})
}

func TestWaitShowsInAnError(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = 50 * time.Millisecond })
	s.putWith("f", 1, func(fn *function.Function) { fn.Memory.WaitingReason = "memory" })
	if res := s.mustSend("GET", "/f/", nil); !regexp.MustCompile(`^weir-room;dur=\d{1,5}\.\d$`).MatchString(res.header.Get("Server-Timing")) {
		t.Errorf("%+v", res)
	}
}

// The client never sees the response that reports this wait.
func TestWaitInAPodThatRejectsShows(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.Fleet = fleet.New(fleet.Config{Log: c.Log}) })
	var rejected atomic.Bool
	first := noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !rejected.Swap(true) {
			w.Header().Set("X-Watchdog-Reject", "memory")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	second := first
	second.Name, second.UID = "q", "q"
	for _, p := range s.put("f", 2, first, second).Pods() {
		p.SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true})
	}
	if res := s.mustSend("GET", "/f/", nil); res.code != 200 || !strings.HasPrefix(res.header.Get("Server-Timing"), "weir-resources;") {
		t.Errorf("%+v", res)
	}
}
