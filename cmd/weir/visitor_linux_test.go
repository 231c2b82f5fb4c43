package main_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	weirfunction "github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// peerServer answers and logs the address of its peer. It listens on the address in the file "address".
const peerServer = `import http.server, os, threading, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        text = "%s came from %s." % (self.path, self.client_address[0]) + self.headers.get("X-Weir-Visitor", "")
        print(text, flush=True)
        self.send_response(200)
        self.send_header("X-Forwarded-For", "127.0.0.1")
        self.end_headers()
        self.wfile.write(text.encode())
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()
    def log_message(self, *_): pass
server = http.server.ThreadingHTTPServer((open("address").read(), int(os.environ["PORT"])), Handler)
print("bound", "to", server.server_address[0], flush=True)
if os.path.exists("move"):
    os.remove("move")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while not os.path.exists("now"): time.sleep(0.01)
    server.shutdown()
    server.server_close()
    server = http.server.ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler)
    print("bound", "to", server.server_address[0], flush=True)
server.serve_forever()
`

func writePeerServer(t *testing.T, p *program, address string) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	p.Write("app.py", peerServer)
	p.Write("address", address)
}

// newVisitor returns a client that connects to loopback from another address of this machine.
func newVisitor(t *testing.T) (_ *http.Client, address string) {
	addresses, _ := net.InterfaceAddrs()
	for _, a := range addresses {
		if ip := a.(*net.IPNet).IP; ip.IsGlobalUnicast() && ip.To4() != nil {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: ip}}
			return &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}, ip.String()
		}
	}
	t.Skip("this machine has only loopback")
	return nil, ""
}

//test:slow
func TestVisitorOfALocalWeirDoesNotLookLocal(t *testing.T) {
	t.Parallel()
	visitor, address := newVisitor(t)
	p := newLocal(t, `functions:
  server: {fprocess: python3 app.py, environment: {mode: http}}
  named: {fprocess: python3 app.py, environment: {mode: http, upstream_url: "http://localhost:$PORT"}}
  cgi: {fprocess: sh cgi.sh, environment: {cgi_response: true}}`, "WEIR_DATA_DIR=data", "WEIR_CALLBACK_ALLOW=127.0.0.1")
	writePeerServer(t, p, "127.0.0.1")
	p.Write("cgi.sh", `printf 'Content-Type: text/plain\n\ncame from %s.' "$REMOTE_ADDR"`)
	p.Launch().Ready()
	visit := func(path string, header http.Header) string {
		r, _ := http.NewRequest(http.MethodGet, p.URL+path, nil)
		r.Header = header
		response, err := visitor.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return string(text)
	}
	for i, forged := range []http.Header{
		{}, {"X-Weir-Visitor": {"127.0.0.1"}}, {"Connection": {"X-Weir-Visitor"}}, {"X-Forwarded-For": {"127.0.0.1"}},
	} {
		for _, name := range []string{"server", "named", "cgi"} {
			if text := visit("/function/"+name, forged); !strings.HasSuffix(text, "came from "+address+".") {
				t.Errorf("%s with %v: %q", name, forged, text)
			}
			p.get("/function/"+name).check(t, http.StatusOK, "came from 127.0.0.1.")
		}
		forged.Set("X-Callback-Url", fmt.Sprint(p.URL, "/function/server/next", i))
		visit(fmt.Sprint("/async-function/server/queued", i), forged)
		p.WaitLog(fmt.Sprintf("/queued%d came from %s.", i, address))
		p.WaitLog(fmt.Sprintf("/next%d came from %s.", i, address))
	}
	visitor = http.DefaultClient
	visit("/async-function/server/own", http.Header{"X-Callback-Url": {p.URL + "/function/server/own-next"}})
	p.WaitLog("/own came from 127.0.0.1.")
	p.WaitLog("/own-next came from 127.0.0.1.")
}

func TestReplicaRefusesAReboundHost(t *testing.T) {
	t.Parallel()
	p := newLocal(t, `functions: {f: {fprocess: echo secret}}`)
	p.Launch().Ready()
	p.get("/function/f").check(t, http.StatusOK, "secret")
	p.WaitLog("Metrics listening on port")
	for _, port := range regexp.MustCompile(`(?i)listening on port: (\d+)`).FindAllStringSubmatch(p.Log.String(), -1) {
		for host, refused := range map[string]bool{"pages.example.com:" + port[1]: true, "localhost:" + port[1]: false, "shop.example.com": false} {
			r, _ := http.NewRequest(http.MethodGet, "http://127.0.0.1:"+port[1]+"/metrics", nil)
			r.Host = host
			response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if (response.StatusCode == http.StatusForbidden) != refused {
				t.Errorf("%s at port %s: %s", host, port[1], response.Status)
			}
		}
	}
}

// weir runs in a network of its own, because its server listens on all addresses.
//
//test:slow
func TestServerWithKeysMustListenOnLoopback(t *testing.T) {
	t.Parallel()
	if out, err := exec.Command("unshare", "-rn", "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Skipf("network namespaces are not available: %v %s", err, out)
	}
	stack := func(annotations string) string {
		return "functions: {f: {fprocess: python3 app.py, environment: {mode: http}, annotations: {" + annotations + "}}}\n"
	}
	keys := "weir/keys: '" + weirfunction.HashKey("made-up") + "'"
	const moves = "after a restart of its own"
	for name, atFirst := range map[string]string{"from the start": keys, "after a reload": "", moves: keys} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newLocal(t, stack(atFirst))
			writePeerServer(t, p, "0.0.0.0")
			if name == moves {
				p.Write("address", "127.0.0.2")
				p.Write("move", "")
			}
			cmd := exec.Command("unshare", "-rn", "sh", "-c", `ip link set lo up && exec "$0"`, programtest.BuildWeir(t))
			cmd.Dir = p.Dir
			cmd.Env = p.Env
			p.Program = programtest.Start(t, cmd)
			p.WaitLog("forwarding requests to the handler")
			p.Write("now", "")
			if atFirst == "" {
				p.Write("stack.yaml", stack(keys))
				p.Signal(syscall.SIGHUP)
			}
			p.WaitLog("where other machines would reach it without a key")
			p.Write("address", "127.0.0.1")
			p.Signal(syscall.SIGHUP)
			p.WaitLog("bound to 127.0.0.1")
			p.Signal(syscall.SIGTERM)
			p.Wait()
			log := p.Log.String()
			if starts, stops := strings.Count(log, "bound to 0.0.0.0"), strings.Count(log, "other machines would"); starts != 1 || stops != 1 {
				t.Errorf("the open server has started %d times, and was stopped %d times", starts, stops)
			}
		})
	}
}

//test:slow
func TestGunicornStaysOnLoopback(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("gunicorn"); err != nil {
		t.Skip("gunicorn is not installed")
	}
	p := newLocal(t, `functions: {f: {fprocess: "gunicorn app:app", environment: {mode: http}}}`)
	p.Write("app.py", "def app(environ, start):\n start('200 OK', []); return [environ['gunicorn.socket'].getsockname()[0].encode()]\n")
	p.Launch().Ready()
	p.get("/function/f").check(t, http.StatusOK, "127.0.0.1")
	p.WaitLog("Listening at: http://127.0.0.1:")
}

func TestSubmitSendsThePasswordOfAStranger(t *testing.T) {
	t.Parallel()
	p := startAsync(t, `functions: {f: {fprocess: cat, annotations: {SlimFaas/DefaultVisibility: Private}}}`)
	c := newTerminal(t, p.Dir)
	c.stdin = "hello\n"
	c.run("calls submit f -H Via:proxy", 0, `"response":"hello`)
}

// weir runs in a network without an address of its own, and the visitor comes as from a mesh.
//
//test:slow
func TestStatusSaysWhyVisitorsFail(t *testing.T) {
	t.Parallel()
	if out, err := exec.Command("unshare", "-rn", "sh", "-c", "ip link set lo up && command -v curl").CombinedOutput(); err != nil {
		t.Skipf("network namespaces or curl are not available: %v %s", err, out)
	}
	p := newLocal(t, `functions: {f: {fprocess: python3 app.py, environment: {mode: http}}}`, "WEIR_LISTEN=127.0.0.1:8080")
	writePeerServer(t, p, "127.0.0.1")
	const script = `ip link set lo up
		(curl -fs --retry 60 --retry-delay 1 --retry-connrefused "$1/function/f/local"
		curl -s --interface 127.0.0.6 -o /dev/null -w 'the visitor got %{http_code}\n' "$1/function/f"
		until WEIR_URL=$1 "$0" status f | grep 'Network:.*upstream_loopback=true'; do sleep 0.1; done) &
		exec "$0"`
	cmd := exec.Command("unshare", "-rn", "sh", "-c", script, programtest.BuildWeir(t), "http://127.0.0.1:8080")
	cmd.Dir = p.Dir
	cmd.Env = p.Env
	p.Program = programtest.Start(t, cmd)
	p.WaitLog("/local came from 127.0.0.1.")
	p.WaitLog("the visitor got 502")
	p.WaitLog("Network:")
}
