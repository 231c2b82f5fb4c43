package programs_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// guideBlock is pageBlock for the hosting guide.
func guideBlock(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	return pageBlock(t, "docs/guides/hosting.md", text, pairs...)
}

// pageBlock returns the block of a page that contains a text, after replacing pairs of old and new strings.
func pageBlock(t *testing.T, page, text string, pairs ...string) string {
	t.Helper()
	guide, err := os.ReadFile(programtest.File(page))
	if err != nil {
		t.Fatal(err)
	}
	for i, part := range strings.Split(string(guide), "```") {
		if i%2 == 1 && strings.Contains(part, text) {
			_, block, _ := strings.Cut(part, "\n")
			return replaceEach(t, block, pairs...)
		}
	}
	t.Fatalf("%s has no block with %q", page, text)
	return ""
}

// replaceEach replaces pairs of old and new strings. Each old one must occur.
func replaceEach(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if !strings.Contains(text, pairs[i]) {
			t.Fatalf("%q is missing in:\n%s", pairs[i], text)
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// mirrorApp responds with the host and path or the caller that it sees, and echoes on a WebSocket.
const mirrorApp = `
import os
from aiohttp import web
async def serve(request):
    socket = web.WebSocketResponse()
    if request.path == '/caller':
        return web.Response(text=str([request.headers.getall(name, []) for name in ('X-Forwarded-For', 'X-Real-IP', 'Forwarded')]))
    if request.path == '/upload':
        return web.Response(text=str(sum([len(part) async for part in request.content.iter_any()])))
    if not socket.can_prepare(request):
        return web.Response(text=f"shop {request.host} {request.headers['X-Forwarded-Prefix']} {request.raw_path}")
    await socket.prepare(request)
    async for message in socket:
        await socket.send_str(message.data)
    return socket
app = web.Application()
app.router.add_route('*', '/{path:.*}', serve)
web.run_app(app, host='127.0.0.1', port=int(os.environ['PORT']))
`

const echoClient = `
import aiohttp, asyncio, sys
async def main():
    async with aiohttp.ClientSession() as session, session.ws_connect(sys.argv[1], headers={'Host': sys.argv[2]}) as socket:
        await socket.send_str('hello')
        assert await socket.receive_str(timeout=60) == 'hello'
asyncio.run(main())
`

const (
	shopHost = "shop.example.com"
	twoApps  = `functions:
  shop: {fprocess: /usr/bin/python3 app.py, environment: {mode: http}, annotations: {weir/zero: "true"}}
  shop2: {fprocess: echo private}
`
)

func caddyCommand(t *testing.T, w *programtest.Weir, port int) *exec.Cmd {
	site := fmt.Sprintf("http://%s:%d {\nbind 127.0.0.1", shopHost, port)
	w.Write("Caddyfile", "{\nadmin off\nauto_https off\n}\n"+guideBlock(t, "reverse_proxy", shopHost+" {", site, "127.0.0.1:8080", w.Addr))
	return exec.Command("caddy", "run")
}

func nginxCommand(t *testing.T, w *programtest.Weir, port int) *exec.Cmd {
	config := "daemon off; master_process off; pid nginx.pid; events {} http { access_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path nginx-temp;\n"
	}
	config += guideBlock(t, "proxy_pass", "listen 80", fmt.Sprint("listen 127.0.0.1:", port), "127.0.0.1:8080", w.Addr)
	w.Write("nginx.conf", config+"}")
	return exec.Command("nginx", "-e", "stderr", "-p", "./", "-c", "nginx.conf")
}

// getAsTyped sends a target that Go's client would correct.
func getAsTyped(t *testing.T, address, host, target string) (status int, body string) {
	t.Helper()
	var c net.Conn
	programtest.WaitFor(t, "the proxy listens", func() (err error) {
		c, err = net.Dial("tcp", address)
		return err
	})
	defer c.Close()
	c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", target, host)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func TestGuideGivesAnAppAHostName(t *testing.T) {
	t.Parallel()
	for name, command := range map[string]func(*testing.T, *programtest.Weir, int) *exec.Cmd{"caddy": caddyCommand, "nginx": nginxCommand} {
		t.Run(name, func(t *testing.T) {
			w := programtest.NewLocalWeir(t, twoApps)
			w.Write("app.py", mirrorApp)
			w.Launch().Ready()
			port := programtest.FreePort(t)
			address := fmt.Sprint("127.0.0.1:", port)
			cmd := command(t, w, port)
			cmd.Dir, cmd.Env = w.Dir, []string{"HOME=" + t.TempDir()}
			programtest.Start(t, cmd)

			for _, target := range []string{"/", "/a%2Fb/c%20d%3F/?q=1%262&r", "/system/functions", "/function/shop2", "/async-function/shop2"} {
				if status, body := getAsTyped(t, address, shopHost, target); body != "shop "+shopHost+" / "+target {
					t.Errorf("%s: got %d %q", target, status, body)
				}
			}
			for _, host := range []string{shopHost, "shop2.default", "shop2.localhost", "shop2"} {
				for _, target := range []string{
					"/", "/../shop2", "/%2e%2e/shop2", "/..%2fshop2", "/a/../../shop2", "//../shop2", "/../../system/functions",
					"2", "x:2", "http://" + shopHost + "/../shop2", "x:http://localhost/function/shop2",
				} {
					status, body := getAsTyped(t, address, host, target)
					unknownSite := host != shopHost && body == ""
					if status != http.StatusBadRequest && !unknownSite && !strings.HasPrefix(body, "shop ") {
						t.Errorf("%s at %s has left the app: %d %q", target, host, status, body)
					}
				}
			}
			const claims = "\r\nX-Forwarded-For: 192.0.2.9\r\nX-Real-IP: 192.0.2.9\r\nForwarded: for=192.0.2.9"
			if status, body := getAsTyped(t, address, shopHost+claims, "/caller"); body != "[['127.0.0.1'], ['127.0.0.1'], []]" {
				t.Errorf("the caller: got %d %q", status, body)
			}
			upload := exec.Command("curl", "-sS", "-m", "60", "-H", "Host: "+shopHost, "--data-binary", "@-", "http://"+address+"/upload")
			upload.Stdin = strings.NewReader(strings.Repeat("x", 30_000_000))
			if out, err := upload.CombinedOutput(); string(out) != "30000000" {
				t.Errorf("a large upload: %v: %.200s", err, out)
			}
			if out, err := exec.Command("/usr/bin/python3", "-c", echoClient, "http://"+address+"/chat", shopHost).CombinedOutput(); err != nil {
				t.Errorf("WebSocket: %v: %s", err, out)
			}
		})
	}
}

// visitsApp counts its visits in both databases, and also its own stops.
const visitsApp = `
import http.server, os, psycopg2, signal, subprocess
db = psycopg2.connect('')
db.autocommit = True
def count():
    rows = db.cursor()
    rows.execute('create table if not exists visits (); insert into visits default values; select count(*) from visits')
    return b'%d %s' % (rows.fetchone()[0], subprocess.check_output(['redis-cli', '-u', os.environ['REDIS_URL'], 'incr', 'visits']).strip())
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = count()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)
signal.signal(signal.SIGTERM, lambda *_: (count(), os._exit(0)))
http.server.HTTPServer(('127.0.0.1', int(os.environ['PORT'])), Handler).serve_forever()
`

func TestGuideStartsDatabasesWithTheirApp(t *testing.T) {
	t.Parallel()
	stack := guideBlock(t, "redis-server", "6380", fmt.Sprint(programtest.FreePort(t)), "5433", fmt.Sprint(programtest.FreePort(t)), "5m", "2s")
	versions, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	w := programtest.NewLocalWeir(t, stack, "WEIR_FWATCHDOG=./fwatchdog", "PATH="+strings.Join(append(versions, "/usr/bin", "/bin"), ":"))
	w.Write("app.py", visitsApp)
	run := func(words ...string) {
		cmd := exec.Command(words[0], words[1:]...)
		cmd.Dir, cmd.Env = w.Dir, w.Env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", words, err, out)
		}
	}
	run("cp", programtest.BuildWeir(t), "weir") // where another user can read them
	run("cp", programtest.BuildFwatchdog(t), "fwatchdog")
	asUser := []string{"env"}
	if os.Geteuid() == 0 {
		asUser = []string{"setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"}
		run("chown", "-R", "nobody", filepath.Dir(w.Dir))
	}
	run(append(asUser, "sh", "-ec", guideBlock(t, "initdb"))...)
	w.Binary, w.Args = asUser[0], append(asUser[1:], "./weir")

	w.Launch().Ready()
	expectBody(t, http.DefaultClient, w.URL+"/function/shop", "1 1")
	w.WaitLog("database system is shut down")
	w.WaitLog("Redis is now ready to exit")
	expectBody(t, http.DefaultClient, w.URL+"/function/shop", "3 3")
	w.Signal(syscall.SIGTERM)
	w.Wait()
	if log := w.Log.String(); strings.Contains(log, "killed") || strings.Contains(log, "not properly shut down") {
		t.Error("a program has not stopped cleanly")
	}
	w.Launch().Ready()
	expectBody(t, http.DefaultClient, w.URL+"/function/shop", "5 5")
	w.Signal(syscall.SIGTERM)
	w.Wait()
}
