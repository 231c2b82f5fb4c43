package fwatchdog_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// slowLoader opens its port or socket, and accepts connections only once the file LOADED exists. With BROKEN, it exits instead.
// EMPTY says what it does with a connection that has no request.
const slowLoader = `import os, socket, struct, sys, time
address = os.environ["LISTEN"]
if address.startswith("/"):
    server = socket.create_server(address, family=socket.AF_UNIX)
else:
    server = socket.create_server(("127.0.0.1", int(address.split(":")[1])), backlog=1)
print("port", "open", flush=True)
while not os.path.exists(os.environ["LOADED"]):
    time.sleep(0.01)
if os.environ.get("BROKEN"):
    sys.exit(3)
kept = []
while True:
    c, _ = server.accept()
    if c.recv(9999):
        c.sendall(b"HTTP/1.0 200 OK\r\n\r\nloaded")
    elif os.environ["EMPTY"] == "keep":
        kept.append(c)
        continue
    elif os.environ["EMPTY"] == "reset":
        c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    c.close()
`

// startSlowLoader returns when the server has opened its port. load ends its loading.
func startSlowLoader(t *testing.T, env ...string) (w *fwatchdog, load func()) {
	t.Helper()
	loaded := filepath.Join(t.TempDir(), "loaded")
	cmd := exec.Command(fwatchdogPath(t), "--", interpreter(t, "python3"), "-c", slowLoader)
	w = startCommand(t, cmd, append(env, "LOADED="+loaded)...)
	w.WaitLog("port open")
	return w, func() { writeFile(t, loaded, "") }
}

//test:slow
func TestServerStartsWhenItAcceptsAConnection(t *testing.T) {
	t.Parallel()
	servers := map[string]*fwatchdog{}
	var loads []func()
	for _, empty := range []string{"close", "keep", "reset"} {
		socket := filepath.Join(t.TempDir(), "s")
		for network, env := range map[string][]string{"tcp": nil, "unix": {"LISTEN=" + socket, "upstream_url=unix://" + socket}} {
			w, load := startSlowLoader(t, append(env, "EMPTY="+empty)...)
			servers[network+" "+empty], loads = w, append(loads, load)
		}
	}
	for _, w := range servers {
		w.WaitLog("it is probably still loading")
		wantStatus(t, w.do("GET", "/_/ready", ""), 503)
		wantStatus(t, w.do("GET", "/_/health", "", "X-Watchdog-Probe: started"), 503)
		wantStatus(t, w.do("GET", "/_/health", ""), 200)
	}
	for _, load := range loads {
		load()
	}
	for name, w := range servers {
		if r := w.do("GET", "/", ""); r.body != "loaded" {
			t.Errorf("%s: got %d %q", name, r.StatusCode, r.body)
		}
	}
}

func TestServerThatFailsToLoadIsNeverReady(t *testing.T) {
	t.Parallel()
	address := programtest.FreeAddr(t)
	_, port, _ := strings.Cut(address, ":")
	w, load := startSlowLoader(t, "BROKEN=1", "upstream_url=", "LISTEN="+address, "PORT="+port)
	w.WaitLog("forwarding requests to the handler")
	wantStatus(t, w.do("GET", "/_/ready", ""), 503)
	load()
	w.wantExit(3)
	if strings.Contains(w.FinalLog(), "Only if that is a port") {
		t.Error("the log has advice about a port that was open")
	}
}
