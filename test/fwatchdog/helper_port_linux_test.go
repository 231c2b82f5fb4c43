package fwatchdog_test

import (
	"fmt"
	"os/exec"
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
def listen(name, port, host="127.0.0.1", status=200):
    class Handler(BaseHTTPRequestHandler):
        def log_message(self, *_): pass
        def do_GET(self):
            self.send_response(status); self.send_header("Content-Length", len(name)); self.end_headers(); self.wfile.write(name.encode())
            print(name, "has answered", self.path, flush=True)
        do_POST = do_GET
    return ThreadingHTTPServer((host, port), Handler)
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
//
//test:slow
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

//test:slow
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

//test:slow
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

//test:race
//test:slow
func TestReloadDoesNotLoseRequestsToAHelper(t *testing.T) {
	w, pass := startWithHelpers(t, `s = serve(listen("server", FIXED)); until("run"); helper(s)
until("close"); close(s); until("open"); serve(listen("server", FIXED))`)
	w.ready()
	pass("run")
	w.WaitLog("it also listens on")
	pass("close")
	w.waitStatus("/", 502)
	for range 200 { // gives fwatchdog time for the wrong choice
		w.status("/")
	}
	pass("open")
	w.waitAnswerFrom(t, "server")
	if strings.Contains(w.Log.String(), "helper has answered") {
		t.Error("the helper has got a request")
	}
}

//test:slow
func TestSidePortNeverStandsIn(t *testing.T) {
	w, pass := startWithHelpers(t, `s = serve(listen("server", FIXED))
until("other"); serve(listen("other", OTHER)); until("close"); close(s); until("open"); serve(listen("server", FIXED))`)
	wantBody(t, w.ready().do("POST", "/", ""), "server")
	pass("other")
	w.WaitLog("it also listens on")
	pass("close")
	w.waitStatus("/", 502)
	for range 200 { // gives fwatchdog time for the wrong choice
		w.status("/")
	}
	pass("open")
	w.waitAnswerFrom(t, "server")
	if strings.Contains(w.Log.String(), "other has answered /\n") {
		t.Error("the side port has got a request")
	}
}

//test:slow
func TestClosedPortIsChosenAnew(t *testing.T) {
	for name, ports := range map[string]string{"fixed": "FIXED, OTHER", "random": "0, 0"} {
		t.Run(name, func(t *testing.T) {
			w, pass := startWithHelpers(t, "old, new = "+ports+`; s = serve(listen("server", old)); until("move"); close(s); serve(listen("successor", new))`)
			w.ready()
			pass("move")
			w.waitAnswerFrom(t, "successor")
		})
	}
}

//test:slow
func TestSidePortDoesNotStandInAfterARestart(t *testing.T) {
	w, pass := startWithHelpers(t, `
if os.path.exists("again"): serve(listen("other", OTHER)); until("loaded"); serve(listen("server", FIXED))
else: serve(listen("server", FIXED)); until("other"); serve(listen("other", OTHER))`, "handler_max_requests=2")
	wantBody(t, w.ready().do("POST", "/", ""), "server")
	pass("other")
	w.WaitLog("it also listens on")
	pass("again")
	wantBody(t, w.do("GET", "/", ""), "server")
	p := w.begin("GET", "/", "")
	eventually(t, "fwatchdog has waited long, or has chosen", func() bool {
		return strings.Contains(w.Log.String(), "not ready after") || p.ended()
	})
	pass("loaded")
	wantBody(t, p.response(), "server")
}

//test:slow
func TestTwoCandidatesAreRefused(t *testing.T) {
	for name, env := range map[string][]string{"default": nil, "with ready_path": {"ready_path=/"}} {
		t.Run(name, func(t *testing.T) {
			w, pass := startWithHelpers(t, `one, two = listen("one", FIXED), listen("two", OTHER); print("ports", FIXED, OTHER, flush=True)
serve(one); serve(two); until("close"); close(two); print("closed", flush=True)`, env...)
			w.WaitLog("All requests get 502")
			pass("close")
			w.WaitLog("stdout: closed")
			if r := w.do("GET", "/", ""); r.StatusCode != 502 || !strings.Contains(r.body, "-wrap PORT") {
				t.Errorf("got %d %q, want 502 with the remedy", r.StatusCode, r.body)
			}
			if w.status("/_/ready") == 200 {
				t.Error("fwatchdog is ready")
			}
			_, rest, _ := strings.Cut(w.Log.String(), "stdout: ports ")
			if ports := strings.Fields(rest); w.logLines("error", ":"+ports[0], ":"+ports[1], "-wrap PORT") != 1 {
				t.Error("want one error with both ports and the remedy")
			}
		})
	}
}

//test:slow
func TestRefusalEndsWhenPORTOpens(t *testing.T) {
	w, pass := startWithHelpers(t, `serve(listen("one", FIXED)); serve(listen("two", OTHER)); until("loaded"); serve(listen("server", int(os.environ["PORT"])))`)
	w.WaitLog("All requests get 502")
	pass("loaded")
	w.waitAnswerFrom(t, "server")
	w.ready()
}

//test:slow
func TestLaterPortGetsNoBytes(t *testing.T) {
	w, pass := startWithHelpers(t, `serve(listen("server", FIXED)); until("deployed"); serve(listen("input", OTHER))`)
	wantBody(t, w.ready().do("POST", "/deploy", ""), "server")
	pass("deployed")
	w.WaitLog("it also listens on")
	wantBody(t, w.do("GET", "/", ""), "server")
	if w.logLines("input has answered")+w.logLines("it also listens on", "(") > 0 {
		t.Error("the later port was examined")
	}
}

// Each program runs in a network of its own, where it may listen on port 80 and on all addresses.
//
//test:slow
func TestChoiceKeepsTheProtectionOfTheImage(t *testing.T) {
	t.Parallel()
	if out, err := exec.Command("unshare", "-rn", "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Skipf("network namespaces are not available: %v %s", err, out)
	}
	const prelude = `
import urllib.error, urllib.request
PORT, ALL, URL = int(os.environ.get("PORT", 0)), "0.0.0.0", "http://127.0.0.1:" + os.environ["port"]
def get(path, body=None):
    try: return urllib.request.urlopen(URL + path, body)
    except urllib.error.HTTPError as e: return e
def front(respond):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status, headers, body = respond(self.path)
            self.send_response(status)
            for h in headers: self.send_header(*h)
            self.end_headers(); self.wfile.write(body)
    s = ThreadingHTTPServer((ALL, 80), Handler)
    if os.fork() == 0: s.serve_forever()
    s.socket.close()
def child(*args):
    if os.fork() == 0: listen(*args).serve_forever()
def logged(text):
    while text not in open("log").read(): time.sleep(.005)
def forward(path):
    r = get(path)
    return r.status, r.headers.items(), r.read()
`
	const refusal = "a refusal"
	for name, c := range map[string]struct{ program, want string }{
		"front with a password":                       {`front(lambda _: (401, [], b"front")); serve(listen("app", PORT, ALL))`, "front"},
		"front that redirects":                        {`front(lambda p: (301, [("Location", "https://localhost" + p)], b"")); serve(listen("app", PORT, ALL))`, "app"},
		"front before fwatchdog":                      {`front(forward); serve(listen("app", 9000, ALL))`, "app"},
		"front that forwards some paths to fwatchdog": {`front(lambda p: forward("/api") if p == "/" else (404, [], b"front")); serve(listen("app", PORT, ALL))`, "app"},
		"socket for reloads":                          {`serve(listen("side", 24678, ALL, 426)); serve(listen("app", 3001)); logged(":24678")`, "app"},
		"side port after a request":                   {`serve(listen("app", 3001)); get("/").read(); serve(listen("side", 9000, ALL)); logged("get 502")`, refusal},
		"API without a home page":                     {`serve(listen("app", 7000, ALL, 404)); serve(listen("admin", 8000)); logged(":8000")`, "app"},
		"admin port after a request":                  {`serve(listen("admin", 9001)); get("/").read(); serve(listen("app", 3000, ALL)); logged("handler at 127.0.0.1:3000")`, "app"},
		"public admin port after a request":           {`serve(listen("app", 7860, ALL)); get("/").read(); serve(listen("admin", 8000, ALL)); logged("get 502")`, refusal},
		"front after a request":                       {`serve(listen("app", 3001)); get("/"); front(lambda _: (401, [], b"front")); logged("handler at 127.0.0.1:80")`, "front"},
		"two public ports":                            {`serve(listen("statistics", 8404, ALL)); serve(listen("site", 3000, ALL)); logged("get 502")`, refusal},
		"public page of a supervisor":                 {`serve(listen("page", 9001, ALL)); get("/").read(); child("app", PORT, ALL); logged("get 502")`, refusal},
		"private page of a supervisor":                {`serve(listen("page", 9001)); get("/").read(); child("app", PORT); logged("handler at 127.0.0.1:%d" % PORT)`, "app"},
		"cell of a notebook":                          {`serve(listen("notebook", 8888)); get("/", b"run").read(); child("files", PORT, ALL); logged("also listens")`, "notebook"},
		"private admin port":                          {`serve(listen("site", 9000, ALL)); serve(listen("admin", 3000))`, "site"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			writeFile(t, filepath.Join(dir, "server.py"), helperPrelude+prelude+c.program+`
body = get("/").read().decode()
print("fwatchdog gives", "a refusal" if "-wrap PORT" in body else body, "to clients", flush=True); threading.Event().wait()`)
			cmd := exec.Command("unshare", "-rn", "bash", "-c", `ip link set lo up && exec "$0" -- "$1" server.py > >(tee log) 2>&1`, fwatchdogPath(t), interpreter(t, "python3"))
			cmd.Dir = dir
			w := startCommand(t, cmd, "upstream_url=", "FIXED=0", "OTHER=0")
			w.WaitLog("to clients")
			if w.logLines("fwatchdog gives "+c.want+" to clients") != 1 {
				t.Errorf("clients do not get: %s", c.want)
			}
		})
	}
}

//test:slow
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
