package watchdog

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/test/support/programtest"
)

const kubelet = "kube-probe/1.35"

func TestWhichRequestsAreProbes(t *testing.T) {
	cfg := mustConfig(t, ModeInproc, "exempt_probe_paths=/healthz, /a b,", "exempt_probe_user_agents=UptimeRobot, ,My Check")
	probes := cfg.classifier()
	cfg.ExemptProbes = false
	off := cfg.classifier()
	check := func(want bool, method, path, body string, header ...string) {
		t.Helper()
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		if strings.HasPrefix(path, "/grpc.") {
			r.ProtoMajor = 2
		}
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		if (probes.Classify(r) == admission.ClassProbe) != want || (off.Classify(r) == admission.ClassProbe) {
			t.Errorf("%s %s %q: %t, want %t; with exempt_probes=false: %t", method, path, header, (probes.Classify(r) == admission.ClassProbe), want, (off.Classify(r) == admission.ClassProbe))
		}
	}
	for _, agent := range []string{
		kubelet, "Prometheus/3.1.0", "Blackbox Exporter/0.25.0", "vm_promscrape", "Alloy/v1.6.1 (linux; helm)", "otelcol-contrib/0.154.0",
		"ELB-HealthChecker/2.0", "Amazon-Route53-Health-Check-Service (ref 1)", "GoogleHC/1.0", "Load Balancer Agent", "Edge Health Probe",
		"Envoy/HC", "Consul Health Check", "Mozilla/5.0+(compatible; UptimeRobot/2.0)", "My Check",
		"Uptime-Kuma/1.23.16",
	} {
		check(true, "GET", "/", "", "User-Agent", agent)
		check(true, "HEAD", "/", "", "User-Agent", agent)
		check(false, "POST", "/", "", "User-Agent", agent)
	}
	for _, agent := range []string{"", "curl/8.5.0", "Go-http-client/1.1", "Googlebot/2.1", "Grafana/11.1.0", "x " + kubelet} {
		check(false, "GET", "/metrics", "", "User-Agent", agent)
	}
	check(true, "GET", "/metrics", "", "User-Agent", "my-collector/1", contract.HeaderScrapeTimeout, "10")
	check(true, "GET", "/healthz?deep=1", "")
	check(true, "GET", "/a%20b", "")
	check(false, "GET", "/healthz/../job", "")
	check(false, "DELETE", "/healthz", "")
	check(true, "OPTIONS", "/healthz", "")
	check(false, "OPTIONS", "/other", "")
	check(false, "OPTIONS", "/healthz", "", "Origin", "https://shop.example", "Access-Control-Request-Method", "GET")
	check(true, "POST", contract.GRPCHealthPath, "12345", "User-Agent", "grpc_health_probe grpc-go/1.72.1")
	for method, want := range map[string]bool{"OPTIONS": true, "GET": false} { // without Host and User-Agent
		r := httptest.NewRequest(method, "/", nil)
		if r.Host = ""; (probes.Classify(r) == admission.ClassProbe) != want {
			t.Errorf("%s as HAProxy sends it: %t", method, !want)
		}
	}
	check(false, "GET", "/healthz", "a body")
	check(false, "GET", "/healthz", "", "Connection", "Upgrade", "Upgrade", "websocket")
	check(false, "GET", "/healthz", "", contract.HeaderStartTime, "1")
	check(true, "GET", "/any", "", contract.HeaderStartTime, "1", contract.HeaderHealthCheck, "1")
	check(false, "POST", "/any", "", contract.HeaderStartTime, "1", contract.HeaderHealthCheck, "1")
	check(true, "POST", contract.GRPCHealthPath, "12345", "User-Agent", kubelet+" grpc-go/1.72.1")
	check(false, "POST", contract.GRPCHealthPath, "12345", "User-Agent", "grpc-go/1.72.1")
	check(false, "POST", "/grpc.health.v1.Health/Watch", "12345", "User-Agent", kubelet)
}

func TestInvalidProbePaths(t *testing.T) {
	for _, paths := range []string{"healthz", "/a,b", "/a?x=1", "/health/*"} {
		if _, err := fromEnv(t, ModeInproc, "WATCHDOG_EXEMPT_PROBE_PATHS="+paths); err == nil {
			t.Errorf("%q is accepted", paths)
		}
	}
}

const minProbes, maxProxiedProbes, maxProbes = 2, 4, 8

func TestForgedProbesAreLimited(t *testing.T) {
	t.Parallel()
	entered, leave := make(chan struct{}), make(chan struct{})
	w := startInproc(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			entered <- struct{}{}
			<-leave
		}
	}, "max_inflight=1", "max_memory=off", "max_pids=off")
	var held sync.WaitGroup
	defer held.Wait()
	defer close(leave)
	hold := func(n int, forwardedFor string) {
		for range n {
			held.Go(func() { get(t, w.url+"/slow", "User-Agent", kubelet, contract.HeaderForwardedFor, forwardedFor) })
			<-entered
		}
	}
	want := func(status int, when, forwardedFor string) {
		t.Helper()
		probes, requests := w.admission.Stats().Probes, w.admission.Stats().InFlight
		if resp, _ := get(t, w.url, "User-Agent", kubelet, contract.HeaderForwardedFor, forwardedFor); resp.StatusCode != status {
			t.Errorf("%s: status %d, want %d", when, resp.StatusCode, status)
		}
		programtest.Eventually(t, "the slot is free", func() bool { return w.admission.Stats().Probes == probes && w.admission.Stats().InFlight == requests })
	}
	const proxied, direct = "192.0.2.1", ""
	hold(maxProxiedProbes, proxied)
	want(200, "an ordinary slot is free", proxied)
	hold(1, proxied)
	want(429, "all slots for clients of a proxy are taken", proxied)
	want(200, "clients of a proxy have taken all that they can", direct)
	hold(maxProbes-maxProxiedProbes, direct)
	want(429, "all slots are taken", direct)
	if probes, requests := w.admission.Stats().Probes, w.admission.Stats().InFlight; probes != maxProbes || requests != 1 {
		t.Errorf("%d probes and %d requests run, want %d and 1", probes, requests, maxProbes)
	}
}

// A liveness probe that fails because the pod is busy would restart it.
func TestProbesPassTheResourceGuard(t *testing.T) {
	t.Parallel()
	w, err := New(func() Config {
		cfg := mustConfig(t, ModeInproc, "port=0", "metrics_port=0", "suppress_lock=1", "min_disk=1000000Gi", "disk_path="+t.TempDir())
		cfg.Handler = http.NotFoundHandler()
		return cfg
	}())
	if err != nil {
		t.Fatal(err)
	}
	w.Stderr = new(programtest.Log)
	defer w.Close()
	if err := w.Listen(); err != nil {
		t.Fatal(err)
	}
	defer w.startGuardsAndAutoLimit()()
	status := func(agent string) int {
		r, recorder := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
		r.Header.Set("User-Agent", agent)
		w.server.Handler.ServeHTTP(recorder, r)
		return recorder.Code
	}
	programtest.Eventually(t, "requests are rejected", func() bool { return status("curl") == 503 })
	for taken := range minProbes + 1 {
		if got, want := status(kubelet), map[bool]int{true: 404, false: 503}[taken < minProbes]; got != want {
			t.Errorf("with %d running probes: status %d, want %d", taken, got, want)
		}
		if taken < minProbes {
			reserve(t, w, admission.ClassProbe)
		}
	}
}

func TestProbesNeedAToken(t *testing.T) {
	keys := newSigner(t).keySet(t, "1")
	startIssuer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/keys" {
			w.Write(mustJSON(t, keys))
			return
		}
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, issuerURL, issuerURL+"/keys")
	}))
	w := startInproc(t, func(http.ResponseWriter, *http.Request) {}, "jwt_auth=1", "jwt_auth_local=1", "OPENFAAS_NAME=f", "OPENFAAS_NAMESPACE=n")
	if resp, _ := get(t, w.url, "User-Agent", kubelet); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("status %d, want 401", resp.StatusCode)
	}
	var metrics string
	programtest.Eventually(t, "the probe is counted", func() bool {
		_, metrics = get(t, w.metrics)
		return strings.Contains(metrics, contract.MetricProbeRequests+`{code="401"} 1`)
	})
	if strings.Contains(metrics, contract.MetricRequests+"{") {
		t.Error("the probe counts as activity")
	}
}

func TestLightRequestsPassAJob(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo, "max_queue=0", "light_requests=get /status,POST /jobs/*/cancel")
	for request, status := range map[string]int{"GET /status?id=7": 200, "POST /jobs/7/cancel": 200, "POST /status": 429, "POST /jobs/%2e%2e/cancel": 429} {
		b.send(request+" HTTP/1.1\r\nHost: x\r\n\r\n").want(status, "")
	}
	if resp, _ := get(t, b.url+contract.ReadyPath); resp.StatusCode != 429 || resp.Header.Get(contract.HeaderLightRequests) != "GET /status, POST /jobs/*/cancel" {
		t.Errorf("readiness: %d %v", resp.StatusCode, resp.Header)
	}
	programtest.Eventually(t, "only their own metric counts them", func() bool {
		_, page := get(t, b.metrics)
		return strings.Contains(page, contract.MetricLightRequests+`{code="200"} 2`) && !strings.Contains(page, contract.MetricRequests+`{code="200"`)
	})
	for mode, list := range map[Mode]string{ModeInproc: "GET status", ModeStreaming: "GET"} {
		if _, err := fromEnv(t, mode, "fprocess=cat", "WATCHDOG_LIGHT_REQUESTS="+list); err == nil || !strings.Contains(err.Error(), "LIGHT_REQUESTS") {
			t.Errorf("%q in mode %s: %v", list, mode, err)
		}
	}
}
