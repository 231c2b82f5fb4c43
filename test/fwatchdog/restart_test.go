package fwatchdog_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about what probes and weir see of a handler that restarts, or cannot start again.

// fragileServer obeys files in its directory: it does not listen while "held" exists, exits before it listens with
// "broken", and after it listens with "late".
const fragileServer = `
import os, sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
os.chdir(os.path.dirname(__file__))
while os.path.exists("held"): time.sleep(0.01)
if os.path.exists("broken"): sys.exit(3)
class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
    do_POST = do_GET
server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
if os.path.exists("late"): time.sleep(0.3); sys.exit(3)
server.serve_forever()
`

// startFragile returns a fwatchdog whose next request causes a restart, and the path of the file that spoils the restart.
func startFragile(t *testing.T, file string) (*fwatchdog, string) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "server.py"), fragileServer)
	w := start(t, "mode=http", "upstream_url=", "fprocess="+interpreter(t, "python3")+" "+filepath.Join(dir, "server.py"),
		"handler_max_requests=1", "awake_while_busy=false", "max_inflight=1").ready()
	file = filepath.Join(dir, file)
	writeFile(t, file, "")
	return w, file
}

func repair(t *testing.T, file string) {
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
}

//test:slow
func TestRestartHandsBackOnlyIfAsked(t *testing.T) {
	t.Parallel()
	w, held := startFragile(t, "held")
	w.servedBy("/")
	w.waitMetric(restartsTotal, 1)
	ready := w.do("GET", "/_/ready", "")
	if got := ready.Header.Get("X-Watchdog-Handler"); ready.StatusCode != 200 || got != "restarting" {
		t.Fatalf("/_/ready returns %d and %q, want 200 and restarting", ready.StatusCode, got)
	}
	wantRejected(t, w.do("GET", "/", "", "X-Weir-Has-Other: true"), 503, "restart")
	waiting := w.begin("GET", "/", "")
	w.waitMetric("http_requests_in_flight", 1)
	repair(t, held)
	wantStatus(t, waiting.response(), 200)
}

//test:slow
func TestFailedRestartRecoversWithoutRequests(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"broken", "late"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			w, file := startFragile(t, how)
			w.servedBy("/")
			w.WaitLog("failed to start again")
			eventually(t, "a second attempt fails", func() bool {
				if r := w.do("GET", "/_/ready", ""); r.StatusCode != 503 || !strings.Contains(r.body, "exit status 3") {
					t.Fatalf("/_/ready returns %d %q, want 503 with the reason", r.StatusCode, r.body)
				}
				return w.metric(wakesFailed) >= 2
			})
			wantStatus(t, w.do("GET", "/healthz", "", "User-Agent: kube-probe/1.33"), 503)
			wantStatus(t, w.do("GET", "/_/health", ""), 200)
			repair(t, file)
			w.waitStatus("/_/ready", 200)
			w.servedBy("/")
		})
	}
}

//test:slow
func TestWeirAvoidsAReplicaUntilItServesAgain(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"held", "broken"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			script := filepath.Join(dir, "server.py")
			writeFile(t, script, fragileServer)
			weir := programtest.NewLocalWeir(t, "functions: {app: {fprocess: "+interpreter(t, "python3")+" "+script+
				", labels: {weir/min: 2, weir/max: 2}, environment: {mode: http, max_inflight: 2, handler_max_requests: 9, awake_while_busy: false}}}").Launch().Ready()
			call := func(method, path string) response {
				r, _ := http.NewRequest(method, weir.URL+path, nil)
				received, err := client.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				return readResponse(received)
			}
			weir.Until("both replicas serve", func() bool { return strings.Contains(call("GET", "/status-function/app").body, `"NumberReady":2`) })
			writeFile(t, filepath.Join(dir, how), "")
			for range 9 { // small pods are filled in order
				wantStatus(t, call("POST", "/function/app"), 200)
			}
			if how == "broken" {
				weir.WaitLog("failed to start again")
			}
			for range 9 {
				wantStatus(t, call("POST", "/function/app"), 200)
			}
			repair(t, filepath.Join(dir, how))
			weir.Until("a replica serves again", func() bool { return call("POST", "/function/app").StatusCode == 200 })
		})
	}
}
