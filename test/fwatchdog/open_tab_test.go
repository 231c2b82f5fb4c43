package fwatchdog_test

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// tabServer exits at once at SIGTERM. Only /poll and /ticker never end; the others outlast the 3 s that these get.
const tabServer = `require('http').createServer((q, r) => {
	console.log('began', q.url);
	const part = {'/ticker': '{}\n', '/export': 'x'.repeat(50000)}[q.url], parts = part && setInterval(() => r.write(part), 50);
	if (q.url == '/file') r.writeHead(200, {'content-length': 4}).write('x');
	if (q.url == '/attachment') r.writeHead(200, {'content-disposition': 'attachment'}).write('x');
	if (q.url != '/poll' && q.url != '/ticker') setTimeout(() => { clearInterval(parts); r.end('end') }, 4500);
}).listen(named, '127.0.0.1'); process.on('SIGTERM', () => process.exit(0))`

//test:slow
func TestOpenTabDoesNotDelayTheStopSignal(t *testing.T) {
	t.Parallel()
	for path, method := range map[string]string{"/work": "POST", "/file": "GET", "/attachment": "GET", "/export": "GET"} {
		t.Run(path[1:], func(t *testing.T) {
			t.Parallel()
			w := startWrapped(t, tabServer, "max_inflight=2", "light_requests=GET", "healthcheck_interval=0", "write_timeout=1h").ready()
			for tab, mode := range map[string]string{"/poll": "cors", "/ticker": "navigate"} {
				w.send("GET " + tab + " HTTP/1.1\r\nHost: a\r\nSec-Fetch-Mode: " + mode + "\r\n\r\n")
				w.WaitLog("began " + tab)
			}
			request := w.begin(method, path, "")
			w.WaitLog("began " + path)
			w.Signal(sigterm)
			if r := request.response(); r.StatusCode != 200 || !strings.HasSuffix(r.body, "end") {
				t.Errorf("status %d, %d bytes", r.StatusCode, len(r.body))
			}
			w.wantExit(0)
		})
	}
}

//test:slow
func TestShutdownTimeoutAppliesToSlowPages(t *testing.T) {
	t.Parallel()
	w := startWrapped(t, tabServer, "max_inflight=2", "light_requests=GET", "healthcheck_interval=0", "shutdown_timeout=1h").ready()
	page := w.begin("GET", "/page", "")
	w.WaitLog("began /page")
	w.Signal(sigterm)
	wantBody(t, page.response(), "end")
}

// startPageServer wraps a server whose pages take PAGE_SECONDS. Unless the Python code in setup changes that, SIGTERM kills it.
func startPageServer(t *testing.T, setup string, env ...string) *fwatchdog {
	t.Helper()
	source := `import os, signal, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/page": print("began", self.path, flush=True); time.sleep(float(os.environ["PAGE_SECONDS"]))
        self.send_response(200); self.end_headers(); self.wfile.write(b"e"); time.sleep(.3); self.wfile.write(b"nd")
` + setup + `
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()`
	port := strconv.Itoa(programtest.FreePort(t))
	cmd := exec.Command(fwatchdogPath(t), "-wrap", port, "--", interpreter(t, "python3"), "-c", source, port)
	return startCommand(t, cmd, append(env, "upstream_url=", "max_inflight=2", "light_requests=GET", "healthcheck_interval=0")...).ready()
}

//test:slow
func TestStopDoesNotCutSlowPages(t *testing.T) {
	t.Parallel()
	for name, header := range map[string]string{"HTTPS": "Sec-Fetch-Mode: navigate", "HTTP": "Upgrade-Insecure-Requests: 1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startPageServer(t, "", "PAGE_SECONDS=4.5", "KUBERNETES_SERVICE_HOST=127.0.0.1")
			page := w.begin("GET", "/page", "", header)
			w.WaitLog("began /page")
			w.Signal(sigterm)
			wantBody(t, page.response(), "end")
		})
	}
}

//test:slow
func TestLightRequestsLeaveTheServerTimeToSave(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ cluster, mode, timeout, setup string }{
		"poll in a pod":         {"127.0.0.1", "cors", "1h", ""},
		"page outside a pod":    {"", "navigate", "1h", ""},
		"endless page in a pod": {"127.0.0.1", "navigate", "10s", ""},
		"server with a handler": {"127.0.0.1", "navigate", "1h", "signal.signal(signal.SIGTERM, lambda *_: os._exit(0))"},
		"server with sigwait": {"127.0.0.1", "navigate", "1h", "stop = {signal.SIGTERM}; signal.pthread_sigmask(signal.SIG_BLOCK, stop)\n" +
			"threading.Thread(target=lambda: (signal.sigwait(stop), os._exit(0))).start()"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startPageServer(t, c.setup, "PAGE_SECONDS=15", "write_timeout="+c.timeout, "exec_timeout=1h", "KUBERNETES_SERVICE_HOST="+c.cluster)
			w.send("GET /page HTTP/1.1\r\nHost: a\r\nSec-Fetch-Mode: " + c.mode + "\r\n\r\n")
			w.WaitLog("began /page")
			w.Signal(sigterm)
			w.WaitLog("stopping the handler, so that it can end them")
			if c.setup == "" {
				w.wantExit(128 + int(sigterm))
			} else {
				w.wantExit(0)
			}
		})
	}
}
