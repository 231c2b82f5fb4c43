package scrape

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/scrapetest"
)

func TestScrapeWatchdog(t *testing.T) {
	entered, leave := make(chan struct{}), make(chan struct{})
	address, metrics := scrapetest.Serve(t, 1, func(w http.ResponseWriter, r *http.Request) {
		entered <- struct{}{}
		<-leave
	})
	s := New()
	defer s.Close()
	read := func() Counters {
		t.Helper()
		c, err := s.Read(t.Context(), scrapetest.PodAt(metrics))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	if c := read(); c.Requests != 0 || !c.LastStart.IsZero() || c.MaxInflight != 1 || c.At.IsZero() {
		t.Errorf("before: %+v", c)
	}
	start := time.Now()
	done := make(chan int)
	call := func() {
		resp, err := http.Get("http://" + address)
		if err != nil {
			t.Error(err)
			done <- 0
			return
		}
		_ = resp.Body.Close()
		done <- resp.StatusCode
	}
	go call()
	<-entered
	go call()
	if code := <-done; code != http.StatusTooManyRequests {
		t.Fatalf("the second request: %d", code)
	}
	first := read()
	if first.InFlight != 1 || first.Rejected != 1 || first.Requests != 1 || first.LastStart.Before(start.Add(-time.Second)) {
		t.Errorf("one running, one rejected: %+v", first)
	}
	close(leave)
	<-done
	second := read()
	if second.InFlight != 0 || second.Requests != 2 || second.InFlightSeconds <= first.InFlightSeconds {
		t.Errorf("after: %+v", second)
	}
}

func TestScrapeOtherPrograms(t *testing.T) {
	endless := func(w http.ResponseWriter, r *http.Request) {
		for range 4096 {
			if _, err := io.WriteString(w, "# "+strings.Repeat("x", 1022)+"\n"); err != nil {
				return
			}
		}
	}
	for name, test := range map[string]struct {
		handler http.HandlerFunc
		want    string
	}{
		"another program": {func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "up 1\n") }, "watchdog_ready is missing"},
		"a page":          {func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "<html>") }, "metrics of pod f-1"},
		"not found":       {http.NotFound, "404"},
		"a redirect":      {http.RedirectHandler("/elsewhere", http.StatusFound).ServeHTTP, "302"},
		"endless":         {endless, "unexpected end"},
		"empty":           {func(http.ResponseWriter, *http.Request) {}, "watchdog_ready is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(test.handler)
			defer server.Close()
			s := New()
			defer s.Close()
			_, err := s.Read(t.Context(), scrapetest.PodAt(strings.TrimPrefix(server.URL, "http://")))
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v, expected %q", err, test.want)
			}
		})
	}
}

func FuzzParse(f *testing.F) {
	f.Add("watchdog_ready 1\nhttp_requests_total{code=\"200\",method=\"get\"} 3\nwatchdog_rejected_total{reason=\"draining\"} 9\n")
	f.Add("watchdog_ready NaN\nhttp_requests_in_flight +Inf\nhttp_last_request_start_timestamp_seconds 1e300\nwatchdog_max_inflight -4\n")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := ParseCounters(strings.NewReader(text))
		if err != nil {
			return
		}
		for _, v := range []float64{c.InFlight, c.InFlightSeconds, c.Requests, c.Rejected, c.CPUSeconds, c.Queued, c.QueuedSeconds, float64(c.MaxInflight)} {
			if !(v >= 0 && v < 1e30) {
				t.Fatalf("%v of %q", v, text)
			}
		}
	})
}

// Requests that a pod rejects because it or its handler stops are not demand.
func TestRejectedByReason(t *testing.T) {
	c, err := ParseCounters(strings.NewReader("watchdog_ready 1\nwatchdog_rejected_total{reason=\"draining\"} 9\nwatchdog_rejected_total{reason=\"handler\"} 7\nwatchdog_rejected_total{reason=\"inflight\"} 2\nwatchdog_rejected_total{reason=\"memory\"} 3\n"))
	if err != nil || c.Rejected != 5 {
		t.Errorf("%v %v", c.Rejected, err)
	}
}

func TestLongestShortage(t *testing.T) {
	c, err := ParseCounters(strings.NewReader(`watchdog_ready 1
watchdog_resource_shortage_seconds{resource="memory"} 2
watchdog_resource_shortage_seconds{resource="fds"} 7
watchdog_resource_shortage_seconds{resource="unknown"} 9
`))
	if err != nil || c.Shortage != "fds" || c.ShortageSeconds != 7 {
		t.Errorf("%q for %g s, error %v", c.Shortage, c.ShortageSeconds, err)
	}
}

func BenchmarkParse(b *testing.B) {
	const text = `# HELP http_requests_in_flight requests that hold a slot now
# TYPE http_requests_in_flight gauge
http_requests_in_flight 3
# TYPE http_requests_in_flight_seconds_total counter
http_requests_in_flight_seconds_total 12345.678901
# TYPE http_requests_total counter
http_requests_total{code="200",method="get"} 123456
http_requests_total{code="429",method="get"} 12
# TYPE watchdog_rejected_total counter
watchdog_rejected_total{reason="inflight"} 12
watchdog_rejected_total{reason="queue"} 0
watchdog_rejected_total{reason="draining"} 0
watchdog_rejected_total{reason="memory"} 0
# TYPE watchdog_cpu_seconds_total counter
watchdog_cpu_seconds_total 99.5
# TYPE watchdog_max_inflight gauge
watchdog_max_inflight 5
# TYPE watchdog_ready gauge
watchdog_ready 1
`
	b.ReportAllocs()
	for b.Loop() {
		if _, err := ParseCounters(strings.NewReader(text)); err != nil {
			b.Fatal(err)
		}
	}
}

// A gateway sends a rejected request to another pod.
func TestRejectionsOfPodsAreNoFailures(t *testing.T) {
	t.Parallel()
	c, err := ParseCounters(strings.NewReader(`watchdog_ready 1
http_requests_total{code="200",method="get"} 1
http_requests_total{code="429",method="get"} 10
http_requests_total{code="503",method="get"} 102
watchdog_rejected_total{reason="inflight"} 10
watchdog_rejected_total{reason="queue"} 100
`))
	if err != nil || c.Served != 3 || c.Failed != 2 {
		t.Errorf("%+v, %v; want 2 of 3", c, err)
	}
}
