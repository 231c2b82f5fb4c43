package gateway

import (
	"fmt"
	"maps"
	"math"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// gather returns the gateway's metrics by name{label="value",…}. Of histograms it
// has the count, the sum ("NAME sum") and the buckets ("NAME le BOUND").
func gather(t *testing.T, g *Gateway) map[string]float64 {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	if err := r.Register(g.Metrics()); err != nil {
		t.Fatal(err)
	}
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			var labels []string
			for _, l := range m.Label {
				labels = append(labels, fmt.Sprintf("%s=%q", l.GetName(), l.GetValue()))
			}
			name := f.GetName()
			if labels != nil {
				name += "{" + strings.Join(labels, ",") + "}"
			}
			switch f.GetType() {
			case dto.MetricType_COUNTER:
				got[name] = m.Counter.GetValue()
			case dto.MetricType_GAUGE:
				got[name] = m.Gauge.GetValue()
			case dto.MetricType_HISTOGRAM:
				got[name] = float64(m.Histogram.GetSampleCount())
				got[name+" sum"] = m.Histogram.GetSampleSum()
				for _, b := range m.Histogram.Bucket {
					got[fmt.Sprintf("%s le %v", name, b.GetUpperBound())] = float64(b.GetCumulativeCount())
				}
			}
		}
	}
	return got
}

func checkMetrics(t *testing.T, got, want map[string]float64) {
	t.Helper()
	for name, value := range want {
		if v, ok := got[name]; !ok || math.Abs(v-value) > 1e-6 {
			t.Errorf("%s is %v (%v), want %v", name, v, ok, value)
		}
	}
}

func TestMetrics(t *testing.T) {
	g, f, _ := newGateway(t, nil)
	fn := fleettest.NewFunction("a", 3, 2)
	fn.Spec.Min = 2
	d := g.dispatch.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(1, 0)))
	admit := func() *dispatch.Waiter {
		w := new(dispatch.Waiter)
		if err := d.Admit(w, true); err != nil {
			t.Fatal(err)
		}
		return w
	}
	d.Release(admit(), dispatch.ResultHandled)
	g.metrics.observe(d.Name(), 200, 30*time.Millisecond)
	g.metrics.observe(d.Name(), 200, 3*time.Second)
	g.metrics.observe(d.Name(), 418, time.Hour)
	for status := 600; status < 700; status++ { // a handler may send any
		g.metrics.observe(d.Name(), status, 0)
	}
	g.metrics.observe(d.Name(), contract.StatusClientClosed, 0)
	for range 3 { // the last one waits
		admit()
	}
	g.metrics.retries.WithLabelValues(d.Name(), "cut").Inc()
	g.CountUnknownFunction(404)
	g.CountUnknownFunction(404)

	checkMetrics(t, gather(t, g), map[string]float64{
		`gateway_function_invocation_total{code="200",function_name="a.ns"}`:    2,
		`gateway_function_invocation_total{code="418",function_name="a.ns"}`:    1,
		`gateway_function_invocation_total{code="499",function_name="a.ns"}`:    1,
		`gateway_function_invocation_total{code="other",function_name="a.ns"}`:  100,
		`gateway_function_invocation_total{code="404",function_name="unknown"}`: 2,
		`gateway_functions_seconds{code="200",function_name="a.ns"}`:            2,
		`gateway_functions_seconds{code="200",function_name="a.ns"} sum`:        3.03,
		`gateway_functions_seconds{code="200",function_name="a.ns"} le 0.025`:   0,
		`gateway_functions_seconds{code="200",function_name="a.ns"} le 0.05`:    1,
		`gateway_functions_seconds{code="200",function_name="a.ns"} le 5`:       2,
		`gateway_functions_seconds{code="418",function_name="a.ns"} le 120`:     0,
		`gateway_function_invocation_started{function_name="a.ns"}`:             4,
		`gateway_function_invocation_inflight{function_name="a.ns"}`:            3,
		`gateway_service_count{function_name="a.ns"}`:                           3,
		`gateway_service_ready_count{function_name="a.ns"}`:                     2,
		`gateway_service_min{function_name="a.ns"}`:                             2,
		`weir_held_requests{function_name="a.ns"}`:                              1,
		`weir_repeats_total{cause="cut",function_name="a.ns"}`:                  1,
	})
	f.Delete(fn.Ref)
	for name := range gather(t, g) {
		if strings.Contains(name, "a.ns") {
			t.Errorf("the deleted function still has %s", name)
		}
	}
}

func TestWakeMetrics(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldRequests = 1 })
	s.put("f", 0)
	first := make(chan response)
	go func() {
		res, _ := s.send("GET", "/f/request", nil)
		first <- res
	}()
	programtest.Eventually(t, "one request waits", func() bool { return gather(t, s.g)[`weir_held_requests{function_name="f.ns"}`] == 1 })
	if res := s.mustSend("GET", "/f/request", nil); res.code != 503 || res.header.Get("Retry-After") == "" {
		t.Errorf("the second request: %+v", res)
	}
	s.put("f", 1, noWatchdogPod(t, "p", functionHandler()))
	if res := <-first; res.code != 200 {
		t.Errorf("the first request: %+v", res)
	}
	s.awaitIdle("f")
	got := gather(t, s.g)
	checkMetrics(t, got, map[string]float64{
		`weir_wakes_total{function_name="f.ns",result="done"}`:             1,
		`weir_refusals_total{function_name="f.ns",reason="hold_requests"}`: 1,
		`weir_wake_scale_seconds`:                                          1,
		`weir_wake_started_seconds`:                                        1,
		`weir_wake_first_byte_seconds`:                                     1,
	})
	scale, started, firstByte := got["weir_wake_scale_seconds sum"], got["weir_wake_started_seconds sum"], got["weir_wake_first_byte_seconds sum"]
	if scale > started || started > firstByte {
		t.Errorf("scaled after %v s, started after %v s, first byte after %v s", scale, started, firstByte)
	}
}

// weir/upstream-reuse overrides what is known about a pod's server, and the metric counts the connections.
func TestUpstreamReuse(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	for _, c := range []struct {
		name, server  string
		always, never bool
		least, most   float64
	}{
		{"known", "", false, false, 1, 150}, {"unknown", "BaseHTTP/0.6", false, false, 200, 210},
		{"on", "BaseHTTP/0.6", true, false, 1, 10}, {"off", "", false, true, 200, 210},
	} {
		pod := noWatchdogPod(t, c.name, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Server", c.server) }))
		e := s.putWith(c.name, 1, func(fn *function.Function) {
			fn.Pods = []function.Pod{pod}
			fn.Spec.ReuseAlways, fn.Spec.ReuseNever = c.always, c.never
		})
		for range 200 {
			if res := s.mustSend("POST", "/"+c.name+"/", strings.NewReader("x")); res.code != http.StatusOK {
				t.Fatal(res)
			}
		}
		n := gather(t, s.g)[fmt.Sprintf("weir_upstream_connections_total{function_name=%q}", e.Function().Ref)]
		if n < c.least || n > c.most {
			t.Errorf("%s: %v connections, want %v to %v", c.name, n, c.least, c.most)
		}
	}
}

// A function that is deleted and created again counts from zero, in series that are exported.
func TestRecreatedFunctionCountsFromZero(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	pod := noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status, err := strconv.Atoi(r.FormValue("status")); err == nil {
			w.WriteHeader(status)
		}
	}))
	call := func(statuses ...int) {
		for _, status := range statuses {
			if res := s.mustSend("GET", fmt.Sprint("/a/?status=", status), nil); res.code != status {
				t.Fatalf("GET returned %+v, want status %d", res, status)
			}
		}
	}
	awaitCounts := func(when string, want map[string]float64) {
		programtest.WaitFor(t, "requests by status "+when, func() error {
			got := map[string]float64{}
			for series, n := range gather(t, s.g) {
				if code, ok := strings.CutPrefix(series, `gateway_function_invocation_total{code="`); ok {
					got[strings.TrimSuffix(code, `",function_name="a.ns"}`)] = n
				}
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("got %v, want %v", got, want)
			}
			return nil
		})
	}
	s.start("a", pod)
	call(200, 418)
	awaitCounts("at first", map[string]float64{"200": 1, "418": 1})
	s.awaitIdle("a")
	s.fleet.Delete(fleettest.RefOf("a"))
	awaitCounts("after the deletion", nil)
	s.start("a", pod)
	call(200, 404, 200, 701, 702)
	awaitCounts("of the new function", map[string]float64{"200": 2, "404": 1, "other": 2})
}
