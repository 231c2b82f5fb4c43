package fwatchdog_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// helperPrelude is the beginning of Python servers with helpers. Each port responds with a name.
const helperPrelude = `
import os, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
FIXED, OTHER = int(os.environ["FIXED"]), int(os.environ["OTHER"])
def until(file):
    while not os.path.exists(file): time.sleep(.005)
def listen(name, port):
    class Handler(BaseHTTPRequestHandler):
        def log_message(self, *_): pass
        def do_GET(self):
            self.send_response(200); self.send_header("Content-Length", len(name)); self.end_headers(); self.wfile.write(name.encode())
            print(name, "has answered", self.path, flush=True)
    return ThreadingHTTPServer(("127.0.0.1", port), Handler)
def serve(s):
    threading.Thread(target=s.serve_forever, args=[.005]).start()
    return s
def close(s): s.shutdown(); s.server_close()
def helper(*inherited):
    pid = os.fork()
    if pid == 0:
        for s in inherited: s.socket.close()
        listen("helper", 0).serve_forever()
    return pid
`

// startWithHelpers also returns a function that creates the file for which until waits.
func startWithHelpers(t *testing.T, program string, env ...string) (w *fwatchdog, pass func(file string)) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "server.py"), helperPrelude+program+"\nthreading.Event().wait()")
	env = append(env, fmt.Sprint("FIXED=", programtest.FreePort(t)), fmt.Sprint("OTHER=", programtest.FreePort(t)))
	w = startArgs(t, dir, []string{interpreter(t, "python3"), "server.py"}, env...)
	return w, func(file string) { writeFile(t, filepath.Join(dir, file), "") }
}

func (w *fwatchdog) waitAnswerFrom(t *testing.T, name string) {
	t.Helper()
	eventually(t, "the answer comes from the "+name, func() bool { return w.do("GET", "/", "").body == name })
}

// This is how ollama starts.
func TestHelperGetsNoRequestWhileTheServerLoads(t *testing.T) {
	for name, end := range map[string]string{"it ends": "os.kill(h, 9)", "it stays": "pass"} {
		t.Run(name, func(t *testing.T) {
			w, pass := startWithHelpers(t, `s = listen("server", FIXED); h = helper(s); until("loaded"); `+end+`; serve(s)`)
			w.WaitLog("helper has answered /metrics")
			p := w.begin("GET", "/", "")
			pass("loaded")
			wantBody(t, p.response(), "server")
			if w.logLines("forwarding requests") != 1 {
				t.Error("the helper was chosen first")
			}
		})
	}
}

func TestServerReplacesAnEarlierHelper(t *testing.T) {
	for name, port := range map[string]string{"fixed": "FIXED", "random": "0"} {
		t.Run(name, func(t *testing.T) {
			w, pass := startWithHelpers(t, `helper(); until("loaded"); serve(listen("server", `+port+`))`)
			w.ready()
			pass("loaded")
			w.waitAnswerFrom(t, "server")
		})
	}
}

func TestWakeDoesNotChooseAnEarlierHelper(t *testing.T) {
	w, pass := startWithHelpers(t, `
if os.path.exists("again"):
    import urllib.request
    h = listen("helper", 0)
    if os.fork() == 0: h.serve_forever()
    h.socket.close()
    for _ in range(100): urllib.request.urlopen("http://127.0.0.1:%d" % h.server_port).read() # time for the wrong choice
serve(listen("server", FIXED))`, "handler_max_requests=1")
	w.ready()
	pass("again")
	for range 2 {
		wantBody(t, w.do("GET", "/", ""), "server")
	}
}

func TestReloadDoesNotLoseRequestsToAHelper(t *testing.T) {
	w, pass := startWithHelpers(t, `s = serve(listen("server", FIXED)); until("run"); helper(s)
until("close"); close(s); until("open"); serve(listen("server", FIXED))`)
	w.ready()
	pass("run")
	w.WaitLog("helper has answered /metrics")
	pass("close")
	w.waitStatus("/", 502)
	for range 200 { // gives fwatchdog time for the wrong choice
		w.status("/")
	}
	pass("open")
	w.waitAnswerFrom(t, "server")
	if strings.Contains(w.Log.String(), "helper has answered /\n") {
		t.Error("the helper has got a request")
	}
}

func TestClosedPortIsChosenAnew(t *testing.T) {
	w, pass := startWithHelpers(t, `other = listen("other", OTHER); s = serve(listen("server", FIXED))
until("other"); serve(other); until("close"); close(s); until("open"); serve(listen("server", FIXED))`)
	w.waitStatus("/_/health", 200)
	w.waitAnswerFrom(t, "server")
	pass("other")
	pass("close")
	w.waitAnswerFrom(t, "other")
	pass("open")
	w.waitAnswerFrom(t, "server")
}

func TestRandomPortBesideASilentOneIsChosenAtOnce(t *testing.T) {
	w, _ := startWithHelpers(t, `silent = listen("silent", FIXED); serve(listen("server", 0))`)
	w.WaitLog("server has answered /metrics")
	wantBody(t, w.do("GET", "/", ""), "server")
	if w.logLines("not ready after", "(HTTP)") > 0 {
		t.Error("the start has waited for the silent port")
	}
}

func TestNoHintAboutPortsAfterASuccessfulCommand(t *testing.T) {
	t.Parallel()
	for command, hints := range map[string]int{"true": 0, "false": 1} {
		w := startArgs(t, "", []string{command})
		if w.Wait(); w.logLines("exited before it served a port") != hints {
			t.Errorf("%s: want %d hints", command, hints)
		}
	}
}
