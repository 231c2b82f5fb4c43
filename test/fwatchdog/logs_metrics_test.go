package fwatchdog_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/weir-run/weir/test/support/programtest"
)

// Each request has one line in the log, which a client cannot forge.
func TestAccessLog(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "log_callid=true")
	w.do("POST", "/echo?q=1", "hello", "X-Call-Id: abc-123")
	w.do("GET", "/status?code=418", "")
	w.do("GET", "/probed", "", "User-Agent: kube-probe/1.30")
	w.do("GET", "/x", "", "X-Call-Id: a] 2026/01/01 forged")
	w.do("GET", "/"+strings.Repeat("z", 100_000), "")
	w.Signal(sigterm)
	w.wantExit(0) // the log is complete then
	log := w.FinalLog()
	if first, _, _ := strings.Cut(log, "\n"); !strings.Contains(first, programtest.Version) || !strings.Contains(first, programtest.Commit) {
		t.Errorf("first line %q, want version and commit", first)
	}
	for _, want := range []string{
		`(?m)^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d POST /echo\?q=1 - 200 OK - ContentLength: 5B \(\d+\.\d{4}s\) \[abc-123\]$`,
		`(?m)^\S+ \S+ GET /status\?code=418 - 418 I'm a teapot - ContentLength: 0B \(\d+\.\d{4}s\) \[none\]$`,
	} {
		if n := len(regexp.MustCompile(want).FindAllString(log, -1)); n != 1 {
			t.Errorf("%d lines match %s", n, want)
		}
	}
	if strings.Contains(log, "/probed") {
		t.Error("a probe of Kubernetes is logged")
	}
	for line := range strings.Lines(log) {
		if strings.Contains(line, "forged") || len(line) > 5000 {
			t.Errorf("a client wrote to the log: %.200q", line)
		}
	}
}

func TestAccessLogAsJSON(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "log_format=json", "log_call_id=true")
	w.do("POST", "/echo", "hello", "X-Call-Id: abc-123")
	w.Signal(sigterm)
	w.wantExit(0)
	requests := 0
	for line := range strings.Lines(w.FinalLog()) {
		var fields map[string]any
		if err := json.Unmarshal([]byte(line), &fields); err != nil {
			t.Errorf("line %q: %v", line, err)
		}
		if fields["status"] == 200.0 && fields["method"] == "POST" && fields["uri"] == "/echo" && fields["call_id"] == "abc-123" && fields["bytes"] == 5.0 {
			requests++
		}
	}
	if requests != 1 {
		t.Errorf("%d lines describe the request, want 1", requests)
	}
}

// exes counts the bytes of a log that are an x, of which long lines are made.
type exes struct{ atomic.Int64 }

func (e *exes) Write(p []byte) (int, error) {
	e.Add(int64(bytes.Count(p, []byte("x"))))
	return len(p), nil
}

// A long line in the handler's output neither blocks the function nor is kept in
// memory. The test does not run in parallel: next to the load tests of make soak, copying the
// line takes longer than exec_timeout.
func TestLongLogLines(t *testing.T) {
	long := programtest.Rounds(300_000, 300_000, 100<<20)
	var log exes
	cmd := exec.Command(fwatchdogPath(t))
	cmd.Stdout, cmd.Stderr = &log, &log
	w := startCommand(t, cmd, "mode=http", "fprocess="+child(t, "http")).ready()
	wantBody(t, w.do("GET", fmt.Sprint("/log?to=stderr&n=", long), ""), "logged")
	wantBody(t, w.do("GET", "/log?to=stdout&n=300000", ""), "logged")
	if rss := w.metric("process_resident_memory_bytes"); rss > 64<<20 {
		t.Errorf("fwatchdog uses %v MiB after a long line", rss/(1<<20))
	}
	want := int64(long) + 300_000
	eventually(t, "the log contains the lines", func() bool { return log.Load() >= want })
	if got := log.Load(); got > want+1000 { // other lines have some
		t.Errorf("the log contains %d bytes of the lines, want %d", got, want)
	}
}

// Go programs exit when stderr is a closed pipe, if they do not prevent it.
func TestClosedLogPipe(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(fwatchdogPath(t))
	cmd.Stderr = writer
	w := startCommand(t, cmd, "fprocess=cat").ready()
	writer.Close()
	reader.Close()
	for range 3 {
		wantBody(t, w.do("POST", "/", "hello"), "hello")
	}
	w.Signal(sigterm)
	w.wantExit(0)
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=2", "max_queue=5", "exec_timeout=1h", "write_timeout=1h")
	want := func(values map[string]float64) {
		t.Helper()
		for name, v := range values {
			if got := w.metric(name); got != v {
				t.Errorf("%s is %v, want %v", name, got, v)
			}
		}
	}
	want(map[string]float64{
		"http_requests_in_flight": 0, "http_requests_in_flight_seconds_total": 0, "http_last_request_start_timestamp_seconds": 0,
		"watchdog_max_inflight": 2, "watchdog_ready": 1, "watchdog_queue_depth": 0, "watchdog_queue_depth_seconds_total": 0, "queue_ratio": 0,
		"watchdog_queue_wait_seconds_count": 0, `watchdog_rejected_total{reason="inflight"}`: 0, `watchdog_rejected_total{reason="queue"}`: 0,
	})
	begin := float64(time.Now().Unix())
	one, two := w.hold("1"), w.hold("2")
	var waiting []*conn
	for i := range 4 {
		waiting = append(waiting, w.send(rawPost("/echo", "waiting", "hello")))
		w.waitMetric("watchdog_queue_depth", float64(i+1))
	}
	want(map[string]float64{"http_requests_in_flight": 2, "queue_ratio": 2, "watchdog_ready": 0})
	w.wantRate("http_requests_in_flight_seconds_total", 2)
	w.wantRate("watchdog_queue_depth_seconds_total", 4)
	one()
	two()
	for _, c := range waiting {
		wantBody(t, c.response(), "hello")
	}
	w.do("GET", "/status?code=404", "")
	for i := range 20 { // clients cannot create time series
		w.do(fmt.Sprint("BREW", i), "/status?code=418", "")
	}
	w.waitMetric("http_requests_in_flight", 0)
	w.waitMetric(`http_requests_total{code="418",method="unknown"}`, 20)
	want(map[string]float64{
		`http_requests_total{code="200",method="get"}`: 2, `http_requests_total{code="200",method="post"}`: 4, `http_requests_total{code="404",method="get"}`: 1,
		`http_request_duration_seconds_count{code="200",method="post"}`: 4,
		"watchdog_queue_wait_seconds_count":                             4, // not those that had a slot at once
		"watchdog_ready":                                                1,
	})
	if last := w.metric("http_last_request_start_timestamp_seconds"); last < begin || last > float64(time.Now().Unix()+1) {
		t.Errorf("http_last_request_start_timestamp_seconds is %v", last)
	}

	r, err := http.Get(w.MetricsURL)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	var bounds []float64
	for _, b := range families["http_request_duration_seconds"].GetMetric()[0].GetHistogram().GetBucket() {
		bounds = append(bounds, b.GetUpperBound())
	}
	if openfaas := []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}; len(bounds) < 11 || !slices.Equal(bounds[:11], openfaas) {
		t.Errorf("the buckets of http_request_duration_seconds are %v, want %v", bounds, openfaas)
	}
}

// wantRate checks that a counter grows by exactly rate a second, between the times
// before and after each of two scrapes.
func (w *fwatchdog) wantRate(name string, rate float64) {
	w.t.Helper()
	scrape := func() (before time.Time, value float64, after time.Time) {
		before = time.Now()
		value = w.metric(name)
		return before, value, time.Now()
	}
	before1, v1, after1 := scrape()
	time.Sleep(20 * time.Millisecond) // what is measured
	before2, v2, after2 := scrape()
	least, most := rate*before2.Sub(after1).Seconds(), rate*after2.Sub(before1).Seconds()
	if grown := v2 - v1; !(grown >= least-1e-6 && grown <= most+1e-6) {
		w.t.Errorf("%s grew by %v, want %v to %v", name, grown, least, most)
	}
}
