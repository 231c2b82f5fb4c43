package fwatchdog_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about what a sleep must not cost the handler.

// carefulServer is steered by files in DIR.
const carefulServer = `
import http.server as h, os, signal, subprocess, threading, time
os.chdir(os.environ["DIR"])
def compute():
    while not os.path.exists("enough"): pass
    open("computed", "w")
def save(*_):
    open("saving", "w")
    while os.path.exists("slow"): time.sleep(.01)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
class H(h.BaseHTTPRequestHandler):
    def do_GET(s):
        s.rfile.read(int(s.headers.get("Content-Length", 0)))
        with open("requests", "a") as f: print(s.command, s.path, file=f)
        if s.path == "/thread": threading.Thread(target=compute).start()
        if s.path == "/children": subprocess.Popen("until [ -e enough ]; do /bin/true; done; touch computed", shell=True)
        status = 302 if s.path == "/redirect" else 503 if os.path.exists("loading") else 200
        s.send_response(status); s.send_header("Content-Length", "3"); s.end_headers()
        if s.command != "HEAD": s.wfile.write(b"%d" % status)
    do_POST = do_HEAD = do_GET
    def log_message(*_): pass
host, port = os.environ["LISTEN"].split(":")
h.ThreadingHTTPServer((host, int(port)), H).serve_forever()
`

type careful struct {
	*fwatchdog
	dir string
}

func startCareful(t *testing.T, env ...string) careful {
	t.Helper()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "server.py"), carefulServer)
	return careful{startHTTP(t, append(env, "DIR="+dir, "fprocess="+interpreter(t, "python3")+" "+dir+"/server.py")...), dir}
}

func (c careful) create(name string) { writeFile(c.t, filepath.Join(c.dir, name), "") }

func (c careful) remove(name string) {
	if err := os.Remove(filepath.Join(c.dir, name)); err != nil {
		c.t.Fatal(err)
	}
}

func (c careful) has(name string) bool {
	_, err := os.Stat(filepath.Join(c.dir, name))
	return err == nil
}

func (c careful) got(request string) int {
	text, _ := os.ReadFile(filepath.Join(c.dir, "requests"))
	return strings.Count(string(text), request+"\n")
}

func needsProc(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells what a handler does")
	}
}

//test:slow
func TestWorkKeepsTheHandlerAwake(t *testing.T) {
	t.Parallel()
	needsProc(t)
	for _, path := range []string{"/thread", "/children"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			w := startCareful(t, "handler_idle_timeout=1500ms")
			wantStatus(t, w.do("POST", path, ""), 200)
			w.WaitLog("stays awake because its processes use")
			w.wantMetric("watchdog_handler_asleep", 0)
			w.create("enough")
			eventually(t, "the job ends, and the handler sleeps", func() bool { return w.has("computed") && w.metric("watchdog_handler_asleep") == 1 })
		})
	}
}

//test:slow
func TestAwakeWhileBusyCanBeOff(t *testing.T) {
	t.Parallel()
	w := startCareful(t, "handler_idle_timeout=600ms", "awake_while_busy=false")
	wantStatus(t, w.do("POST", "/thread", ""), 200)
	w.waitAsleep()
}

//test:race
//test:slow
func TestDirectUseKeepsTheHandlerAwake(t *testing.T) {
	t.Parallel()
	needsProc(t)
	const request, named = "GET /pid HTTP/1.1\r\nHost: direct\r\n\r\n", "stays awake because clients use its own port"
	use := func(t *testing.T, w *fwatchdog) *net.TCPConn {
		c, err := net.Dial("tcp", w.handler)
		if err != nil {
			t.Fatalf("the handler was stopped while it was in use: %v", err)
		}
		t.Cleanup(func() { c.Close() })
		io.WriteString(c, request)
		c.Read(make([]byte, 1000))
		return c.(*net.TCPConn)
	}
	t.Run("short connections that leave no trace", func(t *testing.T) {
		t.Parallel()
		w := startHTTP(t, "handler_idle_timeout=2s", "exempt_probe_paths=/status", "upstream_reuse=off")
		eventually(t, "the log names the cause", func() bool {
			c := use(t, w)
			c.SetLinger(0)
			c.Close()
			wantStatus(t, w.do("GET", "/status", ""), 200)
			return strings.Contains(w.Log.String(), named)
		})
		w.waitAsleep()
	})
	t.Run("a silent connection", func(t *testing.T) {
		t.Parallel()
		w := startHTTP(t, "handler_idle_timeout=2s")
		c := use(t, w)
		w.WaitLog(named)
		w.wantMetric(`watchdog_handler_busy{cause="port"}`, 1)
		c.Close()
		w.waitAsleep()
	})
}

//test:slow
func TestChecksAreNoWork(t *testing.T) {
	t.Parallel()
	for _, reuse := range []string{"on", "off"} {
		t.Run("upstream_reuse="+reuse, func(t *testing.T) {
			t.Parallel()
			w := startHTTP(t, "handler_idle_timeout=1s", "exempt_probe_paths=/pid", "ready_path=/status", "upstream_reuse="+reuse)
			eventually(t, "the handler sleeps", func() bool {
				wantStatus(t, w.do("GET", "/pid", ""), 200)
				wantStatus(t, w.do("GET", "/_/ready", ""), 200)
				if c, err := net.Dial("tcp", w.handler); err == nil { // as nc -z does
					c.Close()
				}
				return w.metric(sleepsTotal) == 1
			})
			if n := w.logLines("stays awake"); n > 0 {
				t.Errorf("checks have kept the handler awake %d times", n)
			}
		})
	}
}

func TestLogNamesTheOpenStream(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "handler_idle_timeout=100ms")
	end := filepath.Join(t.TempDir(), "end")
	stream := w.begin("GET", "/stream?name="+end, "")
	w.WaitLog("stays awake because GET /stream is still open")
	writeFile(t, end, "")
	wantStatus(t, stream.response(), 200)
}

// The limits of the waiting requests are shorter than the stop, and so is the default of kill_grace.
//
//test:slow
func TestIdleStopIsInNoHurry(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		limit := 100 * timeout // it also applies to each start
		w := startCareful(t, shortIdle, "max_inflight=1", "max_queue=1",
			"exec_timeout="+limit.String(), "read_timeout="+limit.String(), "write_timeout="+limit.String())
		served := func(r response, start time.Time) bool {
			if r.StatusCode != 200 && time.Since(start) >= limit {
				return false
			}
			wantStatus(t, r, 200)
			return true
		}
		w.waitAsleep()
		w.remove("saving")
		w.create("slow")
		defer os.Remove(filepath.Join(w.dir, "slow"))
		if start := time.Now(); !served(w.do("GET", "/", ""), start) {
			return false
		}
		eventually(t, "the handler saves", func() bool { return w.has("saving") })
		if r := w.do("GET", "/", "", "X-Timeout: 50ms"); r.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("a request with a limit of its own got %d, want 503", r.StatusCode)
		}
		first, second := w.begin("POST", "/", numbered(200_000)), w.begin("POST", "/", "short")
		time.Sleep(limit + 500*time.Millisecond) // the subject of this test
		if first.ended() || second.ended() {
			t.Fatal("a request has not waited for the end of the stop")
		}
		start := time.Now()
		w.remove("slow")
		longEnough := served(first.response(), start) && served(second.response(), start)
		if n := w.logLines("killing it"); n > 0 {
			t.Error("the handler was killed while it saved")
		}
		return longEnough
	})
}

func TestIdleKillIsAWarning(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, shortIdle, "kill_grace=50ms", newScript(t, `(trap "" TERM; exec sleep 1000) & exec $HTTP`).setting())
	w.WaitLog("warning: the handler still runs 50ms after SIGTERM (kill_grace)")
}

//test:slow
func TestWakingRequestOutwaitsLoading(t *testing.T) {
	t.Parallel()
	w := startCareful(t, shortIdle)
	w.waitAsleep()
	w.create("loading")
	get, head := w.begin("GET", "/first", ""), w.begin("HEAD", "/first", "")
	wantStatus(t, w.do("POST", "/once", "body"), 503)
	w.send(rawHead("GET", "/redirect", "redirect")).response()
	late := w.begin("GET", "/late", "")
	eventually(t, "the requests are repeated", func() bool { return w.got("GET /first") > 2 && w.got("HEAD /first") > 2 && w.got("GET /late") > 2 })
	r := w.do("GET", "/hurry", "", "X-Timeout: 2s")
	for tries := 0; r.StatusCode == 504 && tries < 3; tries++ { // on a busy machine, the last attempt can take too long
		r = w.do("GET", "/hurry", "", "X-Timeout: 2s")
	}
	if r.StatusCode != 503 || r.body != "503" {
		t.Errorf("a 503 that stays has become %d %q", r.StatusCode, r.body)
	}
	w.remove("loading")
	wantBody(t, get.response(), "200")
	wantStatus(t, head.response(), 200)
	wantStatus(t, late.response(), 200)
	if n := w.got("POST /once"); n != 1 {
		t.Errorf("the POST was sent %d times", n)
	}
}

//test:slow
func TestLaterFailureIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := startCareful(t, "handler_idle_timeout=1h")
	wantStatus(t, w.do("GET", "/", ""), 200)
	w.create("loading")
	if wantStatus(t, w.do("GET", "/later", ""), 503); w.got("GET /later") != 1 {
		t.Errorf("the request was sent %d times", w.got("GET /later"))
	}
}

func TestSleepSparesJobsOfOthers(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can enter the namespace")
	}
	s := newScript(t, `env -i setsid sh -c 'sleep 1000 &'; exec $HTTP`)
	w := startCommand(t, asPID1(t), "mode=http", s.setting(), shortIdle).ready()
	w.waitAsleep()
	if out, err := exec.Command(interpreter(t, "nsenter"), "-t", fmt.Sprint(w.Pid()), "-p", "-m", "sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 &").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	job := w.waitProcesses(1)
	wantStatus(t, w.do("GET", "/", ""), 200)
	w.waitAsleep()
	if left := programtest.Descendants(w.Pid()); len(left) != 1 || job[0].Gone() {
		t.Errorf("after the sleep, %v are left; want only the job %v", left, job)
	}
}

//test:slow
func TestHandlerThatMayNotBeSignaledStaysAwake(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can start a handler as another user")
	}
	setpriv := interpreter(t, "setpriv")
	w := startCommand(t, exec.Command(setpriv, "--bounding-set", "-kill", fwatchdogPath(t)), "mode=http", shortIdle, "upstream_url=",
		"fprocess="+setpriv+" --reuid 65534 --regid 65534 --clear-groups /bin/sh -c 'cd / && exec /usr/bin/python3 -m http.server --bind 127.0.0.1 $PORT'").ready()
	w.WaitLog("CAP_KILL")
	wantStatus(t, w.do("GET", "/", ""), 200)
	w.wantMetric(sleepsTotal, 0)
	w.Kill()
}
