package fwatchdog_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/bench/cgroup"
)

// leakLimit is the limit of descriptors or of processes in these tests.
const leakLimit = 500

// leakingServer answers with its process ID. /PERCENT leaks descriptors or threads until that share of the limit is in
// use, and exits if there are no more.
const leakingServer = `
import os, resource, sys, threading
from http.server import BaseHTTPRequestHandler, HTTPServer
kind, limit = sys.argv[1], int(sys.argv[2])
resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
threading.stack_size(1 << 18)
def used() -> int:
    if kind == "fds": return len(os.listdir("/proc/self/fd"))
    return len(os.listdir("/proc/self/task")) + len(os.listdir("/proc/%d/task" % os.getppid()))
class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            for _ in range(int(limit * float(self.path[1:] or 0) / 100) - used()):
                if kind == "fds": os.open(os.devnull, os.O_RDONLY)
                else: threading.Thread(target=threading.Event().wait, daemon=True).start()
        except (OSError, RuntimeError): os._exit(1)
        answer = b"%d" % os.getpid()
        self.send_response(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)
HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`

// startLeaking starts leakingServer for the resource fds or pids.
func startLeaking(t *testing.T, resource string, env ...string) *fwatchdog {
	t.Parallel()
	script := filepath.Join(t.TempDir(), "server.py")
	writeFile(t, script, leakingServer)
	command := fmt.Sprintf("fprocess=%s %s %s %d", interpreter(t, "python3"), script, resource, leakLimit)
	env = append([]string{"mode=http", "upstream_url=", command, "handler_restart=true"}, env...)
	if resource == "fds" {
		return start(t, env...).ready()
	}
	return startLimited(t, cgroup.Limits{Pids: leakLimit}, env...).fwatchdog
}

//test:slow
func TestLeakDoesNotStallTheHandler(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ resource, env string }{{"fds", "max_queue=0"}, {"fds", "max_inflight=2 max_queue=5"}, {"pids", "max_queue=0"}} {
		t.Run(c.resource+" "+c.env, func(t *testing.T) {
			w := startLeaking(t, c.resource, strings.Fields(c.env)...)
			first := w.do("GET", "/98.8", "").body
			w.WaitLog("accepting one request at a time while they succeed")
			w.ready()
			for range 5 {
				wantBody(t, w.do("GET", "/", ""), first)
			}
			if seconds := w.metric(`watchdog_resource_shortage_seconds{resource="` + c.resource + `"}`); !(seconds >= 10) {
				t.Errorf("the shortage has lasted %g s", seconds)
			}
			if c.resource == "pids" { // fwatchdog may need a thread too
				return
			}
			wantStatus(t, w.do("GET", "/200", ""), 502)
			eventually(t, "a new process serves", func() bool { return w.do("GET", "/", "").StatusCode == 200 })
		})
	}
}

//test:slow
func TestLeakingHandlerIsRestartedWhenStuck(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ resource, env string }{{"fds", "max_queue=0"}, {"fds", "max_fds=80%"}, {"pids", "max_queue=0"}, {"pids", "WEIR_REPLICA=1"}} {
		t.Run(c.resource+" "+c.env, func(t *testing.T) {
			w := startLeaking(t, c.resource, "stuck_timeout=1s", c.env)
			first := w.do("GET", "/94", "").body
			w.WaitLog("have been above their threshold for 1s (stuck_timeout): starting it again")
			eventually(t, "a new process serves", func() bool {
				r := w.do("GET", "/", "")
				return r.StatusCode == 200 && r.body != first
			})
		})
	}
}
