package fwatchdog_test

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// These tests are about handler_max_requests.

const restartsTotal = "watchdog_handler_restarts_total"

// renewedServer dies at once on SIGTERM, and answers with its process ID.
const renewedServer = `
import os, threading, time, urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
canceled = threading.Event()
def compute() -> None:
    end = time.time() + 4
    while time.time() < end: pass
    print("computed", flush=True)
def monitor() -> int:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port
class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        print("began", self.path, flush=True)
        if self.path == "/job": canceled.wait()
        if self.path == "/slow": time.sleep(4); print("computed", flush=True)
        if self.path == "/cancel": canceled.set()
        if self.path == "/background": threading.Thread(target=compute).start()
        if self.path == "/monitor": print("monitor at", monitor(), flush=True)
        if self.path == "/self": urllib.request.urlopen(self.headers["X-Url"]).read()
        self.send_response(200)
        if self.path == "/events": self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        self.wfile.write(b"%d" % os.getpid())
        if self.path == "/events": canceled.wait()
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`

func startRenewed(t *testing.T, env ...string) *fwatchdog {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "server.py")
	writeFile(t, file, renewedServer)
	return start(t, append([]string{"mode=http", "upstream_url=", "fprocess=" + interpreter(t, "python3") + " " + file,
		"handler_max_requests=1", "light_requests=/cancel"}, env...)...).ready()
}

func (w *fwatchdog) servedBy(path string, headers ...string) (pid string) {
	w.t.Helper()
	r := w.do("GET", path, "", headers...)
	wantStatus(w.t, r, 200)
	return r.body
}

//test:idle
//test:race
func TestRenewalServesAQueue(t *testing.T) {
	w := startRenewed(t, "handler_max_requests=3", "max_inflight=1", "max_queue=20", "queue_timeout=5s")
	w.servedBy("/cancel")
	w.servedBy("/healthz", "User-Agent: kube-probe/1.33")
	var burst []*pending
	for range 7 {
		burst = append(burst, w.begin("GET", "/", ""))
	}
	served := map[string]int{}
	for _, p := range burst {
		eventually(t, "a response", func() bool { w.servedBy("/_/ready"); return p.ended() })
		r := p.response()
		wantStatus(t, r, 200)
		served[r.body]++
	}
	w.wantMetric(restartsTotal, 2)
	if n := w.logLines("restarting the handler after 3 requests"); len(served) != 3 || n != 2 {
		t.Errorf("%d restarts in the log; requests by process: %v", n, served)
	}
}

//test:slow
func TestRenewalPassesACancel(t *testing.T) {
	w := startRenewed(t)
	job := w.begin("GET", "/job", "")
	eventually(t, "the job runs", func() bool { return strings.Contains(w.Log.String(), "began /job") })
	cancel := w.do("GET", "/cancel", "")
	if wait := cancel.Header.Get("Server-Timing"); wait != "" {
		t.Errorf("the cancel has waited: %s", wait)
	}
	wantBody(t, job.response(), cancel.body)
	w.waitMetric(restartsTotal, 1)
}

//test:slow
func TestRenewalOfAHandlerThatCallsItself(t *testing.T) {
	w := startRenewed(t)
	w.servedBy("/self", "X-Url: http://"+w.Addr)
	w.waitMetric(restartsTotal, 1)
}

//test:idle
func TestRenewalWaitsForWork(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/background", "/slow"} {
		t.Run(path, func(t *testing.T) {
			w := startRenewed(t)
			w.do("GET", path, "", "X-Timeout: 2s")
			eventually(t, "the work ends", func() bool { return strings.Contains(w.Log.String(), "computed") })
			w.waitMetric(restartsTotal, 1)
		})
	}
}

//test:slow
func TestRenewalIgnoresAClientOnAnotherPort(t *testing.T) {
	w := startRenewed(t, "light_requests=/monitor")
	w.servedBy("/monitor")
	w.WaitLog("monitor at ")
	_, rest, _ := strings.Cut(w.Log.String(), "monitor at ")
	url := "http://127.0.0.1:" + strings.Fields(rest)[0]
	w.servedBy("/")
	polls := time.Tick(400 * time.Millisecond)
	eventually(t, "the restart is done or postponed for the client", func() bool {
		<-polls
		if r, err := client.Get(url); err == nil { // fails during the restart
			r.Body.Close()
		}
		return w.metric(restartsTotal) > 0 || strings.Contains(w.Log.String(), "because clients use its own")
	})
	w.wantMetric(restartsTotal, 1)
}

//test:slow
func TestRenewalEndsAStream(t *testing.T) {
	w := startRenewed(t)
	w.begin("GET", "/events", "")
	w.waitMetric(restartsTotal, 1)
	w.servedBy("/")
}

//test:race
//test:slow
func TestRenewalWithSleep(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"stop", "hibernate"} {
		t.Run(how, func(t *testing.T) {
			w := startRenewed(t, "handler_idle_timeout=300ms", "handler_sleep="+how)
			w.waitMetric(sleepsTotal, 1)
			w.servedBy("/")
			w.waitMetric(restartsTotal, 1)
			w.waitMetric(sleepsTotal, 2)
			w.servedBy("/")
		})
	}
}

//test:idle
func TestRenewalYieldsToADrain(t *testing.T) {
	w := startRenewed(t, "healthcheck_interval=5s")
	w.servedBy("/")
	held := w.begin("GET", "/", "")
	if err := syscall.Kill(w.Pid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	wantStatus(t, held.response(), 200)
}
