package fwatchdog_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// script returns the setting that runs text with bash.
func script(t testing.TB, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "handler.sh")
	writeFile(t, file, text+"\n")
	return "fprocess=" + interpreter(t, "bash") + " " + file
}

// The 504 does not wait for kill_grace, but the slot does.
func TestSlotIsHeldUntilTheProcessExits(t *testing.T) {
	t.Parallel()
	gate := filepath.Join(t.TempDir(), "gate")
	w := start(t, "mode=serializing", "max_inflight=1", "kill_grace=1h", script(t, `
		trap 'echo cleaning >&2; until [ -e `+gate+` ]; do sleep 0.01; done; exit' TERM
		while :; do sleep 0.1; done`)).ready()
	cleaning := func() bool { return strings.Contains(w.Log.String(), "cleaning\n") }
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		wantStatus(t, w.do("GET", "/", "", "X-Timeout: "+timeout.String()), 504)
		// If SIGTERM comes before bash has set its trap, bash exits, but the request counts until then.
		eventually(t, "the process cleans up or has exited", func() bool { return cleaning() || w.metric("http_requests_in_flight") == 0 })
		return cleaning()
	})
	w.wantMetric("http_requests_in_flight", 1)
	wantStatus(t, w.do("GET", "/", ""), 429)
	writeFile(t, gate, "")
	w.waitMetric("http_requests_in_flight", 0)
}

// Reload signals and SIGTERM find the server, however it was started.
//
//test:slow
func TestSignalsFindTheServer(t *testing.T) {
	for name, text := range map[string]string{
		"wrapper":             `$SERVER; echo done`,
		"wrapper with EXIT":   `trap 'echo done' EXIT; $SERVER`,
		"wrapper with a trap": `trap : HUP USR1; sh -c '$SERVER; echo done'; echo done`,
		"pipeline":            `$SERVER | cat`,
		"background":          `$SERVER &`,
		"daemon":              `(setsid $SERVER &)`,
		"own session":         `setsid $SERVER & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEachInit(t, func(t *testing.T, command *exec.Cmd) {
				w := startCommand(t, command, signalHandler(t, "WITH=grandchild", "SERVER="+programtest.Build(t, "testdata/pid1"), script(t, text))...).ready()
				w.WaitLog("grandchild up\n")
				w.Signal(syscall.SIGHUP)
				w.WaitLog("handler SIGHUP\n")
				w.Signal(syscall.SIGUSR1)
				w.WaitLog("handler SIGUSR1\n")
				wantStatus(t, w.do("GET", "/status", ""), 200)
				w.Signal(sigterm)
				w.wantExit(0)
				for line, want := range map[string]int{"handler SIGHUP": 1, "grandchild SIGHUP": 0, "handler SIGTERM": 1, "grandchild SIGTERM": 1} {
					if n := w.logLines(line); n != want {
						t.Errorf("%q is logged %d times, want %d", line, n, want)
					}
				}
			})
		})
	}
}

// A master that does not listen itself gets the signal instead of its worker.
//
//test:slow
func TestReloadOfMasterWithoutSocket(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "master.py")
	writeFile(t, file, `import os, signal, socket
signal.signal(signal.SIGHUP, lambda *_: os.write(1, b"master reloads\n"))
if os.fork() == 0:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    server = socket.create_server(("127.0.0.1", int(os.environ["LISTEN"].split(":")[1])))
    while True: server.accept()[0].close()
os.write(1, b"worker ended by %d\n" % os.wait()[1])
`)
	w := start(t, "mode=http", "fprocess="+interpreter(t, "python3")+" "+file).ready()
	w.Signal(syscall.SIGHUP)
	w.WaitLog("master reloads\n")
	if w.logLines("worker ended by 1\n") > 0 {
		t.Error("SIGHUP has killed the worker")
	}
}

//test:slow
func TestDaemonsGetTermAndThenKill(t *testing.T) {
	for _, mode := range []string{"http", "serializing"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			forEachInit(t, func(t *testing.T, command *exec.Cmd) {
				log := filepath.Join(t.TempDir(), "log")
				server := programtest.Build(t, "testdata/pid1")
				w := startCommand(t, command, "mode="+mode, "kill_grace=1s", "DEAF=yes", script(t,
					`setsid `+server+` >`+log+` 2>&1 & until [ -s `+log+` ]; do sleep 0.01; done`)).ready()
				wantStatus(t, w.do("GET", "/status", ""), 200)
				daemon := w.waitProcesses(1)
				w.Signal(sigterm)
				w.wantExit(0)
				wantGone(t, daemon)
				if text, _ := os.ReadFile(log); strings.Count(string(text), "handler SIGTERM\n") != 1 {
					t.Errorf("the daemon has logged %q, want one SIGTERM", text)
				}
			})
		})
	}
}

func TestLastLogLinesPassFilters(t *testing.T) {
	for name, exit := range map[string]int{"stop": 0, "crash": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := start(t, signalHandler(t, "kill_grace=1h", script(t,
				`exec > >(echo filter up; x=$(cat); sleep 0.2; echo "$x; filtered"); exec `+programtest.Build(t, "testdata/pid1")))...).ready()
			w.WaitLog("filter up\n")
			want := "handler up; filtered\n"
			if exit == 0 {
				want = "handler SIGTERM; filtered\n"
				w.Signal(sigterm)
			} else {
				w.begin("GET", "/exit?code=3", "")
			}
			w.wantExit(exit)
			if w.logLines(want) != 1 {
				t.Errorf("%q is not logged", want)
			}
		})
	}
}

// streamServer sends responses of the Content-Type in the path, without a length. They end with "end" when
// the file GATE exists, unless the request has a query, and with "goodbye" on SIGTERM.
const streamServer = `import http.server, os, signal, threading, time
stop = threading.Event()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", self.path[1:].split("?")[0])
        self.end_headers()
        self.wfile.write(b"begin\n")
        while not stop.wait(0.01) and ("?" in self.path or not os.path.exists(os.environ["GATE"])):
            pass
        self.wfile.write(b"goodbye\n" if stop.is_set() else b"end\n")
    do_POST = do_GET
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["LISTEN"].split(":")[1])), Handler)
server.daemon_threads = False
def terminate(*_):
    stop.set()
    threading.Thread(target=server.shutdown).start()
signal.signal(signal.SIGTERM, terminate)
server.serve_forever(0.01)
`

func startStreamServer(t *testing.T, env ...string) (w *fwatchdog, gate string) {
	t.Helper()
	dir := t.TempDir()
	writeFile(t, dir+"/server.py", streamServer)
	command := "fprocess=sh -c '" + interpreter(t, "python3") + " " + dir + "/server.py; exit'"
	return startHTTP(t, append(env, command, "GATE="+dir+"/gate", "exec_timeout=1h", "write_timeout=1h", "kill_grace=1h")...), dir + "/gate"
}

// beginStream sends a request and reads its response up to the line "begin".
func (w *fwatchdog) beginStream(method, path string) *conn {
	w.t.Helper()
	c := w.send(rawHead(method, path, "stream"))
	c.waitLine("begin")
	return c
}

// wantEnd checks the last line of a chunked response, and whether the response is complete.
func (c *conn) wantEnd(line string, complete bool) {
	c.t.Helper()
	if rest := c.rest(); !strings.Contains(rest, line+"\n") || strings.HasSuffix(rest, "\r\n0\r\n\r\n") != complete {
		c.t.Errorf("the response ends with %q, want %q, complete: %t", rest, line, complete)
	}
}

//test:slow
func TestDrainOfEventStreams(t *testing.T) {
	t.Parallel()
	w, gate := startStreamServer(t)
	events := w.beginStream("GET", "/text/event-stream?endless")
	download, answer := w.beginStream("GET", "/text/plain"), w.beginStream("POST", "/text/event-stream")
	w.Signal(sigterm)
	w.waitListenerClosed()
	writeFile(t, gate, "")
	download.wantEnd("end", true)
	answer.wantEnd("end", true)
	events.wantEnd("goodbye", true)
	w.wantExit(0)
}

//test:slow
func TestTermComesBeforeResponsesAreCut(t *testing.T) {
	t.Parallel()
	w, _ := startStreamServer(t, "shutdown_timeout=100ms")
	download, answer := w.beginStream("GET", "/text/plain"), w.beginStream("POST", "/text/event-stream")
	w.Signal(sigterm)
	download.wantEnd("goodbye", false)
	answer.wantEnd("goodbye", true)
	w.wantExit(0)
}

func TestDrainOfEndlessForks(t *testing.T) {
	for contentType, shutdownTimeout := range map[string]string{"text/event-stream": "1h", "text/plain": "100ms"} {
		t.Run(contentType, func(t *testing.T) {
			t.Parallel()
			w := start(t, "content_type="+contentType, "shutdown_timeout="+shutdownTimeout, "exec_timeout=1h", "write_timeout=1h", "kill_grace=1h",
				script(t, `trap 'echo goodbye; exit 0' TERM; sh -c 'echo begin; exec sleep 600' & wait`)).ready()
			c := w.beginStream("GET", "/")
			w.Signal(sigterm)
			c.wantEnd("goodbye", contentType == "text/event-stream")
			w.wantExit(0)
		})
	}
}
