package fwatchdog_test

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const (
	fromKubelet    = "User-Agent: kube-probe/1.35"
	fromPrometheus = "User-Agent: Prometheus/3.1.0"
)

// load returns the metrics from which weir computes activity and demand.
func (w *fwatchdog) load() string {
	w.t.Helper()
	r, err := client.Get(w.MetricsURL)
	if err != nil {
		w.t.Fatal(err)
	}
	var load strings.Builder
	for line := range strings.Lines(readResponse(r).body) {
		if strings.HasPrefix(line, "http_") || strings.HasPrefix(line, "watchdog_queue_") || strings.HasPrefix(line, "watchdog_rejected_") {
			load.WriteString(line)
		}
	}
	return load.String()
}

// waitProbes waits until n probes have got this status, and checks that the load is as before.
func (w *fwatchdog) waitProbes(status string, n float64, before string) {
	w.t.Helper()
	w.waitMetric(`watchdog_probe_requests_total{code="`+status+`"}`, n)
	if after := w.load(); after != before {
		w.t.Errorf("probes changed the metrics from\n%s\nto\n%s", before, after)
	}
}

func TestProbesAreNotLoad(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"http", "streaming", "serializing", "classic", "static"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			writeFile(t, filepath.Join(dir, "x"), "")
			command := "true"
			if mode == "http" {
				command = child(t, "http")
			}
			w := start(t, "mode="+mode, "fprocess="+command, "static_path="+dir).ready()
			before := w.load()
			wantStatus(t, w.do("GET", "/x", "", fromKubelet), 200)
			wantStatus(t, w.do("GET", "/x", "", fromPrometheus), 200)
			w.waitProbes("200", 2, before)
			wantStatus(t, w.do("GET", "/x", ""), 200)
			w.waitMetric(`http_requests_total{code="200",method="get"}`, 1)
		})
	}
}

func TestProbesPassABusyHandler(t *testing.T) {
	t.Parallel()
	for setting, status := range map[string]int{"max_queue=0": 200, "max_queue=5": 200, "exempt_probes=false": 429} {
		w := startHTTP(t, "max_inflight=1", "exempt_probe_paths=/healthz", setting)
		release := w.hold("job")
		wantStatus(t, w.do("GET", "/x", "", fromKubelet), status)
		wantStatus(t, w.do("HEAD", "/healthz", ""), status)
		release()
	}
}

func TestProbesThatTimeOutAreNotLoad(t *testing.T) {
	t.Parallel()
	for status, w := range map[string]*fwatchdog{
		"504": startHTTP(t),
		"503": start(t, "mode=http", "fprocess=sleep 1000"), // never listens
	} {
		eventually(t, "fwatchdog responds", func() bool { return w.status("/_/ready") != 0 })
		before := w.load()
		w.do("GET", "/file?name="+filepath.Join(t.TempDir(), "never"), "", fromKubelet, "X-Timeout: 20ms")
		w.waitProbes(status, 1, before)
	}
}

func TestDrainWaitsForProbes(t *testing.T) {
	t.Parallel()
	w := startHTTP(t)
	gate := filepath.Join(t.TempDir(), "gate")
	scrape := w.begin("GET", "/file?name="+gate, "", "X-Id: scrape", fromPrometheus)
	w.waitReceived("scrape")
	w.Signal(sigterm)
	w.waitListenerClosed()
	writeFile(t, gate, "")
	wantBody(t, scrape.response(), "there")
	w.wantExit(0)
}

func TestHandlerGetsTheCallersAddress(t *testing.T) {
	t.Parallel()
	const script = `fprocess=sh -c 'printf %s "$Http_X_Forwarded_For|$Http_X_Watchdog_Peer"'`
	modes := map[string]*fwatchdog{
		"http":        startHTTP(t),
		"streaming":   start(t, script).ready(),
		"serializing": start(t, script, "mode=serializing").ready(),
		"classic":     startCommand(t, exec.Command(classicPath(t)), script).ready(),
	}
	for _, c := range []struct {
		want    string
		headers []string
	}{
		{"127.0.0.1|", nil},
		{"127.0.0.1|", []string{"X-Forwarded-For: ", "X-Watchdog-Peer: 192.0.2.9"}},
		{"127.0.0.1|", []string{"Connection: close, x-forwarded-for"}},
		{"192.0.2.1, 192.0.2.2|127.0.0.1", []string{"X-Forwarded-For: 192.0.2.1, 192.0.2.2"}},
		{"192.0.2.1|127.0.0.1", []string{"X-Forwarded-For: 192.0.2.1", "X-Watchdog-Peer: 192.0.2.9", "Connection: X-Watchdog-Peer"}},
		{"|127.0.0.1", []string{"Forwarded: for=192.0.2.1"}},
		{"|127.0.0.1", []string{"X-Real-IP: 192.0.2.1"}},
	} {
		for mode, w := range modes {
			r := w.send(rawHead("GET", "/x", "1", c.headers...)).response()
			got := r.body
			if mode == "http" {
				h := decode(t, r).Header
				got = strings.Join(h["X-Forwarded-For"], ";") + "|" + strings.Join(h["X-Watchdog-Peer"], ";")
			}
			if got != c.want {
				t.Errorf("mode %s, headers %q: the handler got %q, want %q", mode, c.headers, got, c.want)
			}
		}
	}
}

// A client that disconnects cannot start more processes than there are slots.
func TestProbeKeepsItsSlotUntilItsProcessHasExited(t *testing.T) {
	t.Parallel()
	w := start(t, "max_inflight=1", "max_pids=off", "kill_grace=1h", `fprocess=sh -c 'trap "" TERM; echo started >&2; exec sleep 1000'`).ready()
	defer func() {
		for _, p := range programtest.Descendants(w.Pid()) {
			syscall.Kill(p.Pid, syscall.SIGKILL)
		}
	}()
	const slots = 8
	for i := range slots + 1 {
		p := w.begin("GET", "/", "", fromKubelet)
		eventually(t, "the process has started", func() bool { return strings.Count(w.Log.String(), "stderr: started") > i })
		p.cancel()
		w.waitMetric(`watchdog_probe_requests_total{code="499"}`, float64(min(i+1, slots)))
	}
	wantRejected(t, w.do("GET", "/", "", fromKubelet), 429, "inflight")
}

func TestGRPCProbeIsNotLoad(t *testing.T) {
	t.Parallel()
	w := startGRPC(t)
	before := w.load()
	r, err := http.NewRequest("POST", w.URL+"/grpc.health.v1.Health/Check", strings.NewReader("\x00\x00\x00\x00\x00"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = http.Header{"Content-Type": {"application/grpc"}, "User-Agent": {"kube-probe/1.35 grpc-go/1.72.1"}}
	resp, err := http2Client(t).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	readResponse(resp)
	w.waitProbes("200", 1, before)
}
