package fwatchdog_test

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about handlers that crash or are stuck, and about the slots that their requests hold.

const (
	crashesTotal      = "watchdog_handler_crashes_total"
	abandonedRequests = "watchdog_abandoned_requests"
)

// crashingServer answers with its process ID and the hash of the body. /crash exits once the file "go" exists, and /close
// closes the port before that. While "late" exists, it exits soon after each start. It ignores SIGTERM after /hang.
const crashingServer = `
import hashlib, os, signal, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
os.chdir(os.path.dirname(__file__))
hangs = False
signal.signal(signal.SIGTERM, lambda *_: hangs or os._exit(0))
def crash() -> None:
    while not os.path.exists("go"): time.sleep(0.01)
    os.remove("go"); os._exit(3)
class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        global hangs
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        print("began", self.path, flush=True)
        if self.path.startswith("/crash"): crash()
        if self.path == "/close": server.shutdown(); server.socket.close()
        if self.path == "/drop": return
        if self.path == "/hang": hangs = True; time.sleep(1e6)
        answer = b"%d %s" % (os.getpid(), hashlib.sha256(body).hexdigest().encode())
        self.send_response(200)
        self.send_header("X-Watchdog-Held", "1h")
        self.send_header(*(("Content-Type", "text/event-stream") if self.path == "/events" else ("Content-Length", len(answer))))
        self.end_headers()
        self.wfile.write(answer)
        if self.path == "/events": crash()
    do_POST = do_GET
server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
if os.path.exists("late"): threading.Timer(0.3, os._exit, [3]).start()
server.serve_forever(0.01)
crash()
`

type crashing struct {
	*fwatchdog
	dir string
}

func crashingScript(t *testing.T) (dir string, command []string) {
	dir = t.TempDir()
	writeFile(t, filepath.Join(dir, "server.py"), crashingServer)
	return dir, []string{interpreter(t, "python3"), filepath.Join(dir, "server.py")}
}

func startCrashing(t *testing.T, env ...string) crashing {
	t.Parallel()
	dir, command := crashingScript(t)
	return crashing{start(t, append([]string{"mode=http", "upstream_url=", "fprocess=" + strings.Join(command, " "),
		"handler_restart=true", "max_inflight=1", "max_queue=3", "kill_grace=100ms"}, env...)...).ready(), dir}
}

func (w crashing) touch(name string) { writeFile(w.t, filepath.Join(w.dir, name), "") }

// crashBeforeFullQueue checks that a crash costs only its own request.
func (w crashing) crashBeforeFullQueue() {
	w.t.Helper()
	first := w.servedBy("/")
	bad := w.begin("POST", "/crash/a;token=hunter2", "", "X-Call-Id: culprit")
	w.WaitLog("began /crash")
	var queued []*pending
	for range 3 {
		queued = append(queued, w.begin("POST", "/", ""))
	}
	w.waitMetric("watchdog_queue_depth", 3)
	w.touch("go")
	if r := bad.response(); r.StatusCode != 502 || r.Header.Get("X-Watchdog-Interrupted") == "" {
		w.t.Errorf("the request of the crash got %d with %v", r.StatusCode, r.Header)
	}
	for _, p := range queued {
		if r := p.response(); r.StatusCode != 200 || r.body == first {
			w.t.Errorf("a queued request got %d %q, want 200 from a new process", r.StatusCode, r.body)
		}
	}
	w.wantMetric(crashesTotal, 1)
	w.WaitLog("crashed (exit status 3): starting it again. 1 request was running: POST /crash/a;token=… call_id=culprit for ")
}

//test:race
//test:slow
func TestCrashCostsOnlyItsRequest(t *testing.T) {
	t.Parallel()
	for _, env := range []string{"", "exec_timeout=0", "ready_path=/ready", "handler_max_requests=100", "light_requests=/light"} {
		t.Run(env, func(t *testing.T) { startCrashing(t, strings.Fields(env)...).crashBeforeFullQueue() })
	}
	t.Run("after a sleep", func(t *testing.T) {
		w := startCrashing(t, "handler_idle_timeout=1s")
		w.waitAsleep()
		w.crashBeforeFullQueue()
	})
	t.Run("wrap", func(t *testing.T) {
		t.Parallel()
		dir, command := crashingScript(t)
		port := fmt.Sprint(programtest.FreePort(t))
		cmd := exec.Command(fwatchdogPath(t), append([]string{"-wrap", port, "--"}, command...)...)
		w := startCommand(t, cmd, "upstream_url=", "PORT="+port, "handler_restart=true", "max_inflight=1", "max_queue=3").ready()
		crashing{w, dir}.crashBeforeFullQueue()
	})
}

//test:slow
func TestUnsentRequestWaitsForTheNextHandler(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 100, 3 << 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			w := startCrashing(t)
			w.servedBy("/close")
			w.waitMetric("http_requests_in_flight", 0)
			body := strings.Repeat("x", size)
			unsent := w.begin("POST", "/", body)
			w.waitMetric("http_requests_in_flight", 1)
			w.touch("go")
			if r := unsent.response(); r.StatusCode != 200 || !strings.HasSuffix(r.body, fmt.Sprintf("%x", sha256.Sum256([]byte(body)))) {
				t.Errorf("got %d %q, want 200 with the hash of the body", r.StatusCode, r.body)
			}
		})
	}
}

//test:slow
func TestOpenStreamCountsAsServed(t *testing.T) {
	w := startCrashing(t)
	stream, err := client.Get(w.URL + "/events")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()
	w.touch("go")
	w.waitMetric(crashesTotal, 1)
	w.servedBy("/")
}

//test:slow
func TestDroppedConnectionIsNoCrash(t *testing.T) {
	w := startCrashing(t)
	first := w.servedBy("/")
	wantStatus(t, w.do("POST", "/drop", ""), 502)
	wantBody(t, w.do("GET", "/", ""), first)
	w.wantMetric(crashesTotal, 0)
}

//test:slow
func TestCrashEndsFwatchdog(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"without handler_restart", "before the first response", "during a drain"} {
		t.Run(how, func(t *testing.T) {
			w := startCrashing(t, fmt.Sprint("handler_restart=", how != "without handler_restart"))
			if how != "before the first response" {
				w.servedBy("/")
			}
			bad := w.begin("POST", "/crash", "", "X-Call-Id: culprit")
			w.WaitLog("began /crash")
			if how == "during a drain" {
				w.Signal(syscall.SIGTERM)
				w.waitListenerClosed()
			}
			w.touch("go")
			wantStatus(t, bad.response(), 502)
			w.WaitLog("crashed (exit status 3). 1 request was running: POST /crash call_id=culprit for ")
			if how == "during a drain" && w.Wait() == 0 { // the crash also ends the last request, and with it the drain
				return
			}
			w.wantExit(3)
		})
	}
}

//test:slow
func TestHandlerThatKeepsCrashingIsUnready(t *testing.T) {
	t.Parallel()
	for _, env := range []string{"ready_path=", "ready_path=/ready"} {
		t.Run(env, func(t *testing.T) {
			w := startCrashing(t, env)
			w.servedBy("/")
			w.touch("late")
			w.touch("go")
			wantStatus(t, w.do("POST", "/crash", ""), 502)
			w.WaitLog("failed to start again")
			eventually(t, "the pause grows", func() bool {
				wantStatus(t, w.do("GET", "/_/ready", ""), 503)
				return strings.Contains(w.Log.String(), "The next one follows in 500ms")
			})
			wantStatus(t, w.do("GET", "/_/health", ""), 200)
			repair(t, filepath.Join(w.dir, "late"))
			w.waitStatus("/_/ready", 200)
			w.servedBy("/")
		})
	}
}

//test:race
//test:slow
func TestStuckHandlerIsRestarted(t *testing.T) {
	t.Parallel()
	for name, env := range map[string]string{"handler_restart": "handler_restart=true", "local weir": "handler_restart=false WEIR_REPLICA=1"} {
		t.Run(name, func(t *testing.T) {
			w := startCrashing(t, append(strings.Fields(env), "stuck_timeout=1ms", "exec_timeout=2s", "kill_grace=")...)
			first := w.servedBy("/")
			wantStatus(t, w.do("GET", "/hang", "", "X-Call-Id: culprit"), 504)
			if w.servedBy("/") == first {
				t.Error("the same process serves")
			}
			w.WaitLog("GET /hang call_id=culprit")
			w.WaitLog("the handler still runs 5s after SIGTERM")
			w.wantMetric(abandonedRequests, 0)
		})
	}
}

//test:slow
func TestTimeoutSaysThatItHoldsItsSlot(t *testing.T) {
	w := startCrashing(t, "exec_timeout=2s", "handler_restart=false", "shutdown_timeout=1ms")
	if got := w.do("GET", "/", "").Header.Get("X-Watchdog-Held"); got != "" {
		t.Errorf("the handler has set X-Watchdog-Held to %q", got)
	}
	w.wantMetric(abandonedRequests, 0)
	if r := w.do("GET", "/hang", ""); r.StatusCode != 504 || r.Header.Get("X-Watchdog-Held") != "20s" {
		t.Errorf("got %d with %v, want 504 and X-Watchdog-Held: 20s", r.StatusCode, r.Header)
	}
	w.waitMetric(abandonedRequests, 1)
}

//test:slow
func TestRestartIsDeferredForOtherReplicas(t *testing.T) {
	const deferring = "X-Weir-Defer-Restart: true"
	w := startCrashing(t, "handler_max_requests=3", "awake_while_busy=false")
	first := w.servedBy("/", deferring)
	for range 4 {
		wantBody(t, w.do("GET", "/", "", deferring), first)
	}
	w.WaitLog("is postponed while other replicas restart")
	if w.servedBy("/", deferring) == first {
		t.Error("a process has got twice its requests")
	}
}

//test:slow
func TestWeirLetsOneOfTwoReplicasRestart(t *testing.T) {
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
	writeFile(t, filepath.Join(dir, "held"), "")
	for range 9 + 15 {
		wantStatus(t, call("POST", "/function/app"), 200)
	}
	repair(t, filepath.Join(dir, "held"))
}

func TestCommandOpensStdoutThatIsASocket(t *testing.T) {
	t.Parallel()
	syscall.ForkLock.RLock()
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	syscall.CloseOnExec(pair[0])
	syscall.CloseOnExec(pair[1])
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatal(err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "ours"), os.NewFile(uintptr(pair[1]), "theirs")
	defer ours.Close()
	cmd := withOwnPorts(t, exec.Command(fwatchdogPath(t), "--", "sh", "-c", "echo opened >/dev/stdout"), "prefix_logs=false")
	cmd.Stdout = theirs
	err = cmd.Run()
	theirs.Close()
	if got, _ := io.ReadAll(ours); err != nil || string(got) != "opened\n" {
		t.Errorf("got %q and %v", got, err)
	}
}
