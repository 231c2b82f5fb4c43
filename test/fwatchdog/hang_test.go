package fwatchdog_test

import (
	"path/filepath"
	"testing"
)

// deadlockingServer answers with its process ID, and nothing at all after /deadlock.
const deadlockingServer = `
import os, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
lock = threading.Lock()
class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with lock:
            if self.path == "/deadlock": lock.acquire()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % os.getpid())
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`

//test:race
//test:slow
func TestHungServerIsRestartedWithoutExecTimeout(t *testing.T) {
	t.Parallel()
	script := filepath.Join(t.TempDir(), "server.py")
	writeFile(t, script, deadlockingServer)
	w := start(t, "mode=http", "upstream_url=", "fprocess="+interpreter(t, "python3")+" "+script,
		"exec_timeout=0", "write_timeout=", "handler_restart=true", "stuck_timeout=1ms", "kill_grace=100ms").ready()
	first := w.do("GET", "/", "").body
	wantStatus(t, w.do("GET", "/deadlock", "", "X-Timeout: 2s"), 504)
	w.WaitLog("(stuck_timeout): starting it again")
	w.WaitLog("the handler is awake")
	if r := w.do("GET", "/", ""); r.StatusCode != 200 || r.body == first {
		t.Errorf("got %d from process %s, which was %s before", r.StatusCode, r.body, first)
	}
}
