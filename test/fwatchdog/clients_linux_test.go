package fwatchdog_test

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// doorServer also listens on the Unix socket DOOR. It passes requests for /pass on to that, as nginx does to PHP.
const doorServer = `
import http.server as h, os, socket as s, threading
door = s.socket(s.AF_UNIX); door.bind(os.environ["DOOR"]); door.listen()
def serve():
    while True: door.accept()[0].close()
threading.Thread(target=serve, daemon=True).start()
class H(h.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(r):
        if r.path == "/pass":
            with s.socket(s.AF_UNIX) as c: c.connect(os.environ["DOOR"]); c.recv(1)
        r.send_response(200); r.send_header("Content-Length", "0"); r.end_headers()
    def log_message(*_): pass
host, port = os.environ["LISTEN"].split(":")
h.ThreadingHTTPServer((host, int(port)), H).serve_forever()
`

//test:slow
func TestProbesHideNoClientOfAUnixSocket(t *testing.T) {
	t.Parallel()
	if statusField(os.Getpid(), "Seccomp") != "0" {
		t.Skip("needs pidfd_getfd, which a seccomp filter may forbid")
	}
	dir := t.TempDir()
	door, server := filepath.Join(dir, "d"), filepath.Join(dir, "server.py")
	writeFile(t, server, doorServer)
	w := startHTTP(t, "handler_idle_timeout=1500ms", "ready_path=/pass", "DOOR="+door, "fprocess="+interpreter(t, "python3")+" "+server)
	eventually(t, "the log names the client", func() bool {
		wantStatus(t, w.do("GET", "/_/ready", ""), 200)
		c, err := net.Dial("unix", door)
		if err != nil {
			t.Fatalf("the handler was stopped while it was in use: %v", err)
		}
		c.Read(make([]byte, 1))
		c.Close()
		return strings.Contains(w.Log.String(), "stays awake because clients use its own socket")
	})
	eventually(t, "the probes alone let it sleep", func() bool {
		wantStatus(t, w.do("GET", "/_/ready", ""), 200)
		return w.metric(sleepsTotal) == 1
	})
}

// proxyServer passes each request on to a second port of its own, as nginx does to an application.
const proxyServer = `
import http.server as h, os, socket as s, threading
app = s.create_server(("127.0.0.1", int(os.environ["APP_PORT"])))
def serve():
    while True:
        with app.accept()[0] as c: c.send(c.recv(1))
threading.Thread(target=serve, daemon=True).start()
class H(h.BaseHTTPRequestHandler):
    def do_GET(r):
        with s.create_connection(app.getsockname()) as c: c.send(b"x"); c.recv(1)
        r.send_response(200); r.send_header("Content-Length", "0"); r.end_headers()
    def log_message(*_): pass
host, port = os.environ["LISTEN"].split(":")
h.HTTPServer((host, int(port)), H).serve_forever()
`

//test:slow
func TestReadyPathThroughAProxyKeepsNothingAwake(t *testing.T) {
	t.Parallel()
	port, server := strconv.Itoa(programtest.FreePort(t)), filepath.Join(t.TempDir(), "server.py")
	writeFile(t, server, proxyServer)
	w := startHTTP(t, "handler_idle_timeout=1500ms", "ready_path=/", "APP_PORT="+port, "fprocess="+interpreter(t, "python3")+" "+server)
	eventually(t, "the log names the client", func() bool {
		wantStatus(t, w.do("GET", "/_/ready", ""), 200)
		c, err := net.Dial("tcp", "127.0.0.1:"+port)
		if err != nil {
			t.Fatalf("the handler was stopped while it was in use: %v", err)
		}
		c.Write([]byte("x"))
		c.Read(make([]byte, 1))
		c.Close()
		return strings.Contains(w.Log.String(), "stays awake because clients use its own port "+port)
	})
	eventually(t, "the probes alone let it sleep", func() bool {
		wantStatus(t, w.do("GET", "/_/ready", ""), 200)
		return w.metric(sleepsTotal) == 1
	})
}
