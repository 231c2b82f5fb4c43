package gateway

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

var fromPrometheus = []string{"User-Agent", "Prometheus/3.1.0"}

// putWith adds a function without pods, after change has changed it.
func (s *serverFixture) putWith(name string, replicas int, change func(*function.Function)) *fleet.Entry {
	fn := fleettest.NewFunction(name, replicas, 0)
	change(fn)
	s.fleet.Put(fn)
	return s.fleet.Get(fn.Ref)
}

// checkNoDemand checks that the gateway has woken nothing, and reports nothing that keeps a function awake.
func (s *serverFixture) checkNoDemand() {
	s.t.Helper()
	for _, d := range s.g.dispatch.Report().Functions {
		if !reflect.DeepEqual(d, fleet.Demand{Function: d.Function}) {
			s.t.Errorf("demand: %+v", d)
		}
	}
	if n := s.WakeCount(); n > 0 {
		s.t.Errorf("%d wakes", n)
	}
}

// sendMonitor sends a monitor's request in the background. The response has the code 0 after an error.
func (s *serverFixture) sendMonitor(path string) <-chan response {
	done := make(chan response, 1)
	go func() {
		r, _ := s.send("GET", path, nil, fromPrometheus...)
		done <- r
	}()
	return done
}

func TestMonitorsAtZero(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.put("db", 0)
	s.putWith("any", 0, func(fn *function.Function) { fn.Spec.StartWithAny = true })
	s.putWith("f", 0, func(fn *function.Function) {
		fn.Spec.IgnorePaths, fn.Spec.DependsOn = []string{"/healthz", "/a b"}, []function.Ref{fleettest.RefOf("db")}
	})
	monitors := [][]string{
		{"GET", "/f/healthz"}, {"HEAD", "/f/healthz?deep=1"}, {"GET", "/f/a%20b"}, {"OPTIONS", "/f/healthz"},
		{"GET", "/f/", "User-Agent", "Uptime-Kuma/1.23.16"},
		{"GET", "/f/", "User-Agent", "ELB-HealthChecker/2.0"}, {"GET", "/f/metrics", "X-Prometheus-Scrape-Timeout-Seconds", "10"},
	}
	for _, m := range monitors {
		r := s.mustSend(m[0], m[1], nil, m[2:]...)
		comment := strings.HasPrefix(r.body, "# ") && strings.Count(r.body, "\n") == 1
		if r.code != 200 || r.header.Get("X-Weir-Monitor") != "zero" || r.header.Get("Cache-Control") != "no-store" || m[0] == "GET" && !comment {
			t.Fatalf("%q: %+v", m, r)
		}
	}
	service := httpservertest.Start(&serviceHandler{g: s.g, ref: fleettest.RefOf("f"), port: 9090}, func(c *httpserver.Server) {
		c.HTTP2 = &http.Server{Handler: &serviceHandler{g: s.g, ref: fleettest.RefOf("f")}, Protocols: unencryptedHTTP2()}
	})
	t.Cleanup(service.Close)
	transport := &http.Transport{Protocols: unencryptedHTTP2()}
	t.Cleanup(transport.CloseIdleConnections)
	call, _ := http.NewRequest("POST", "http://"+service.Listener.Addr().String()+"/grpc.health.v1.Health/Check", strings.NewReader("\x00\x00\x00\x00\x00"))
	call.Header = http.Header{"Content-Type": {"application/grpc"}, "User-Agent": {"kube-probe/1.35 grpc-go/1.72.1"}}
	res, err := transport.RoundTrip(call)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if body, err := io.ReadAll(res.Body); err != nil || string(body) != "\x00\x00\x00\x00\x02\x08\x01" || res.Trailer.Get("Grpc-Status") != "0" {
		t.Errorf("gRPC: %q, %v, trailer %v", body, err, res.Trailer)
	}
	programtest.Eventually(t, "the monitors are counted", func() bool {
		return gather(t, s.g)[`weir_monitor_requests_total{function_name="f.ns",result="answered"}`] == float64(len(monitors)+1)
	})
	if n := gather(t, s.g)[`gateway_function_invocation_total{code="200",function_name="f.ns"}`]; n != 0 {
		t.Errorf("%v invocations", n)
	}
	s.checkNoDemand()
}

func TestNotMonitors(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = time.Millisecond })
	s.putWith("f", 0, func(fn *function.Function) { fn.Spec.IgnorePaths = []string{"/healthz"} })
	s.putWith("off", 0, func(fn *function.Function) { fn.Info.EnvVars = map[string]string{"exempt_probes": "false"} })
	for _, c := range [][]string{
		{"GET", "/f/healthz/", ""}, {"GET", "/f/x?/healthz", ""}, {"POST", "/f/healthz", ""}, {"GET", "/f/healthz", "body"},
		{"GET", "/f/healthz", "", "Connection", "Upgrade", "Upgrade", "websocket"}, {"GET", "/f/", "", "X-Weir-Monitor", "1"},
		{"GET", "/off/", "", "User-Agent", "kube-probe/1.35"},
		{"OPTIONS", "/f/api", ""}, {"OPTIONS", "/f/healthz", "", "Origin", "https://shop.example", "Access-Control-Request-Method", "GET"},
	} {
		if r := s.mustSend(c[0], c[1], strings.NewReader(c[2]), c[3:]...); r.code != 503 || r.header.Get("X-Weir-Monitor") != "" {
			t.Errorf("%q: %+v", c, r)
		}
	}
	if a := s.g.Deliver(s.fleet.Get(fleettest.RefOf("f")), httptest.NewRequest("GET", "/healthz", nil), 1000, nil); a.Status != 503 {
		t.Errorf("asynchronous call: %+v", a)
	}
	if n := s.demand("f").Requests; n != 9 {
		t.Errorf("%d requests count", n)
	}
}

func TestMonitorsWithoutPod(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	pod := func(p function.Pod) func(*function.Function) {
		p.Name, p.UID = "p", "p"
		return func(fn *function.Function) { fn.Pods = []function.Pod{p} }
	}
	needs := func(name string) func(*function.Function) {
		return func(fn *function.Function) { fn.Spec.DependsOn = []function.Ref{fleettest.RefOf(name)} }
	}
	now := time.Now()
	var all sync.WaitGroup
	for _, c := range []struct {
		name           string
		replicas, want int
		change         func(*function.Function)
	}{
		{"starting", 1, 200, pod(function.Pod{Created: now, Reason: "ContainerCreating"})},
		{"stopped", 0, 503, func(fn *function.Function) { fn.Spec.Stopped = true }},
		{"failing", 1, 503, pod(function.Pod{Created: now, Failure: "ErrImagePull"})},
		{"crashed", 1, 503, pod(function.Pod{Created: now, LastExit: "Error, exit code 1"})},
		{"stuck", 1, 503, pod(function.Pod{Created: now.Add(-time.Hour), Reason: "Unschedulable"})},
		{"quota", 1, 503, func(fn *function.Function) { fn.Reason = "FailedCreate" }},
		{"url", 1, 503, func(fn *function.Function) { fn.Fixed = true }},
		{"needs-stopped", 0, 503, needs("stopped")},
		{"needs-failing", 0, 503, needs("failing")},
	} {
		s.putWith(c.name, c.replicas, c.change)
		all.Go(func() {
			if r := <-s.sendMonitor("/" + c.name + "/"); r.code != c.want {
				t.Errorf("%s: %+v", c.name, r)
			}
		})
	}
	all.Wait()
	s.checkNoDemand()
}

func TestMonitorsAreNoLoadForFwatchdog(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	w := startWatchdog(t, "w")
	s.put("db", 0)
	e := s.putWith("f", 1, func(fn *function.Function) {
		fn.Pods, fn.Spec.IgnorePaths, fn.Spec.DependsOn = []function.Pod{w.pod}, []string{"/request"}, []function.Ref{fleettest.RefOf("db")}
	})
	programtest.Eventually(t, "the pod has started", func() bool { return e.StartedPodCount() == 1 })
	if r := s.mustSend("GET", "/f/request", nil); r.code != 200 || !strings.Contains(r.body, `"URI":"/request"`) || strings.Contains(r.body, "X-Weir-Monitor") {
		t.Fatalf("%+v", r)
	}
	s.checkNoDemand()
	hadNoRequest := func() bool {
		res, err := s.client.Get(w.MetricsURL)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		text, _ := io.ReadAll(res.Body)
		return strings.Contains(string(text), "\n"+contract.MetricLastStart+" 0\n")
	}
	if !hadNoRequest() {
		t.Error("fwatchdog has counted the monitor")
	}
	s.start("g", w.pod)
	s.mustSend("GET", "/g/echo", nil, "X-Weir-Monitor", "1")
	if hadNoRequest() {
		t.Error("a client's header hides its request from fwatchdog")
	}
}

// TestForgedMonitorsKeepTheLimits: fwatchdog would run monitors in addition to max_inflight.
func TestForgedMonitorsKeepTheLimits(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldRequests = 2 })
	s.start("f", startWatchdog(t, "w", "max_inflight=1", "max_queue=5").pod)
	const request = "GET /function/f/sleep?for=1h HTTP/1.1\r\nHost: weir\r\nUser-Agent: kube-probe/1\r\n\r\n"
	running := s.dial(request)
	programtest.Eventually(t, "a monitor runs", func() bool { return s.g.dispatch.RequestsInProgress() == 1 })
	first, second := s.sendMonitor("/f/echo"), s.sendMonitor("/f/echo")
	s.awaitQueued("f", 2)
	if r := <-s.sendMonitor("/f/echo"); r.code != 503 || !strings.Contains(r.body, "too many requests") {
		t.Errorf("%+v", r)
	}
	s.checkNoDemand()
	running.Close()
	if a, b := <-first, <-second; a.code != 200 || b.code != 200 || a.header.Get("X-Weir-Monitor") != "" {
		t.Errorf("%+v, %+v", a, b)
	}
	s.awaitIdle("f")
	s.checkNoDemand()
}

// TestMonitorsRaceScaleToZero: one monitor is in the pod when it stops, and one waits for its slot.
func TestMonitorsRaceScaleToZero(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(http.ResponseWriter){
		"connection breaks": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
		"pod says 503":      func(w http.ResponseWriter) { w.WriteHeader(503) },
	} {
		s := newServerFixture(t, nil)
		entered, stop := make(chan struct{}, 2), make(chan struct{})
		pod := noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/metrics" {
				entered <- struct{}{}
				<-stop
				end(w)
			}
		}))
		pod.MaxInflight = 1
		s.start("f", pod)
		running := s.sendMonitor("/f/metrics")
		<-entered
		waiting := s.sendMonitor("/f/metrics")
		s.awaitQueued("f", 1)
		s.put("f", 0, pod)
		close(stop)
		for i, done := range []<-chan response{running, waiting} {
			if r := <-done; r.code != 200 || r.header.Get("X-Weir-Monitor") != "zero" {
				t.Errorf("%s, monitor %d: %+v", name, i, r)
			}
		}
		s.awaitIdle("f")
		s.checkNoDemand()
	}
}

func FuzzHasPath(f *testing.F) {
	f.Add("/a%20b")
	f.Add("/%zz")
	f.Fuzz(func(t *testing.T, raw string) {
		decoded, err := url.PathUnescape(raw)
		if err == nil && !hasPath([]string{decoded}, raw) || hasPath([]string{raw + "/"}, raw) {
			t.Errorf("%q", raw)
		}
	})
}
