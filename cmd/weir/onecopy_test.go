package main_test

import (
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

//test:slow
func TestOverloadedServerRunsOnceAndNamesTheSetting(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for setting, start := range map[string]func(*testing.T) *program{
		"weir/max": func(t *testing.T) *program {
			return startLocal(t, "functions: {f: {fprocess: "+self+", environment: {mode: http, max_inflight: 1, "+handlerMark+": 1}}}")
		},
		"--max-replicas": func(t *testing.T) *program {
			return newRun(t, "--max-inflight", "1", "--", "env", handlerMark+"=1", self).launchRun()
		},
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			p := start(t)
			p.get("/function/f").check(t, http.StatusOK)
			p.Until("the status names the setting", func() bool {
				defer p.startRequests(8, "/function/f?ms=100")()
				return strings.Contains(p.get("/system/function/f").text, "but the maximum is 1 until you set "+setting)
			})
			p.get("/system/function/f").check(t, http.StatusOK, `"replicas":1,`)
			p.WaitLog("To allow copies of the server, set " + setting)
		})
	}
}

// The running request might be waiting for that call.
//
//test:slow
func TestOnlyCopyServesWhileARequestFromBeforeTheReloadRuns(t *testing.T) {
	t.Parallel()
	stack := func(version string) string {
		return "functions: {f: {fprocess: python3 app.py, environment: {mode: http, exec_timeout: 1h, VERSION: " + version + "}}}\n"
	}
	p := newLocal(t, stack("one"))
	p.Write("app.py", `import http.server, os, threading
released = threading.Event()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/outer":
            print("outer", "waits", flush=True)
            released.wait()
        elif self.path == "/inner":
            released.set()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["VERSION"].encode())
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`)
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	p.Launch().Ready()
	outer := p.startGet("/function/f/outer")
	p.WaitLog("outer waits")
	p.Write("stack.yaml", stack("two"))
	p.Signal(syscall.SIGHUP)
	p.WaitLog("stack reloaded")
	p.get("/function/f/inner").check(t, http.StatusOK, "one")
	if status := outer(); status != http.StatusOK {
		t.Errorf("the running request has got %d", status)
	}
	p.Until("the new version serves", func() bool { return p.get("/function/f").text == "two" })
}
