package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestRequestTarget(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, c := range []struct{ base, sent, want string }{
			{"", "/", "/"},
			{"", "//x//y?q=%2F&;=1", "//x//y?q=%2F&;=1"},
			{"", "/a%2Fb/%7e/../c", "/a%2Fb/%7e/../c"},
			{"", "http://other/p/q?x", "/p/q?x"},
			{"", "http://other?x=/", "/?x=/"},
			{"", "http://other", "/"},
			{"/base", "/", "/base/"},
			{"/base", "/x", "/base/x"},
			{"/base", "//x", "/base//x"},
			{"/base", "http://other/x", "/base/x"},
		} {
			got := make(chan string, 1)
			url := rawUpstream(t, func(conn net.Conn, br *bufio.Reader) {
				if r, _, err := readRequest(br); err == nil {
					got <- r.RequestURI
					io.WriteString(conn, okResponse)
				}
			})
			f := newProxyServer(t, via, newProxy(t, url+c.base))
			if res, _, err := exchangeRaw(t, f.Server, "GET "+c.sent+" HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil || res.StatusCode != 200 {
				t.Fatalf("%q: %v %v", c.sent, status(res), err)
			}
			if g := <-got; g != c.want {
				t.Errorf("base %q: %q was sent as %q, want %q", c.base, c.sent, g, c.want)
			}
		}
	})
}

func TestInvalidRequestTarget(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := httpUpstream(t, via, http.NotFound)
		for _, line := range []string{"CONNECT h:80", "CONNECT /x", "GET a:0", "GET mailto:x", "GET http://\"/"} {
			if res, _, err := exchangeRaw(t, f.Server, line+" HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil || res.StatusCode != 400 {
				t.Errorf("%q: %v %v", line, status(res), err)
			}
		}
	})
}

// badResponses are ambiguous or incomplete.
var badResponses = []struct {
	name, response string
	want           int // status; 0 means that the client gets an incomplete response
}{
	{"nothing", "", 502},
	{"garbage", "\x16\x03\x01\x02\x00garbage", 502},
	{"text", "hello world\n", 502},
	{"half a status line", "HTTP/1.1 2", 502},
	{"half a head", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n", 502},
	{"HTTP/2", "HTTP/2.0 200 OK\r\n\r\n", 502},
	{"HTTP/0.9", "HTTP/0.9 200 OK\r\n\r\n", 502},
	{"lower-case protocol", "http/1.1 200 OK\r\n\r\n", 502},
	{"short status", "HTTP/1.1 20 OK\r\n\r\n", 502},
	{"status with a letter", "HTTP/1.1 2x0 OK\r\n\r\n", 502},
	{"long status", "HTTP/1.1 2000 OK\r\n\r\n", 502},
	{"status below 100", "HTTP/1.1 099 OK\r\n\r\n", 502},
	{"two lengths", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nabc", 502},
	{"list of different lengths", "HTTP/1.1 200 OK\r\nContent-Length: 2, 3\r\n\r\nabc", 502},
	{"folded length", "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n 2\r\n\r\nab", 502},
	{"signed length", "HTTP/1.1 200 OK\r\nContent-Length: +2\r\n\r\nab", 502},
	{"empty length", "HTTP/1.1 200 OK\r\nContent-Length:\r\n\r\nab", 502},
	{"huge length", "HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999\r\n\r\nab", 502},
	{"unknown coding", "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 502},
	{"two codings", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 502},
	{"NUL in a value", "HTTP/1.1 200 OK\r\nX: a\x00b\r\n\r\n", 502},
	{"CR in a value", "HTTP/1.1 200 OK\r\nX: a\rb\r\n\r\n", 502},
	{"folded status line", "HTTP/1.1 200 OK\r\n X: a\r\n\r\n", 502},
	{"space in a name", "HTTP/1.1 200 OK\r\nX Y: a\r\n\r\n", 502},
	{"no colon", "HTTP/1.1 200 OK\r\nX\r\n\r\n", 502},
	{"no name", "HTTP/1.1 200 OK\r\n: x\r\n\r\n", 502},
	{"large head", "HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", maxHeadSize) + "\r\n\r\n", 502},
	{"many headers", "HTTP/1.1 200 OK\r\n" + strings.Repeat("X: y\r\n", maxFields+1) + "\r\n", 502},
	{"endless interim responses", strings.Repeat("HTTP/1.1 102 Processing\r\nX: "+strings.Repeat("x", 8<<10)+"\r\n\r\n", maxHeadSize>>13), 502},
	{"only an interim response", "HTTP/1.1 103 Early Hints\r\n\r\n", 502},
	{"short body", "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc", 0},
	{"no last chunk", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n", 0},
	{"half a chunk", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nabc", 0},
	{"bad chunk size", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\nabc\r\n0\r\n\r\n", 0},
	{"empty chunk size", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n;a\r\nabc\r\n0\r\n\r\n", 0},
	{"negative chunk", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\nabc\r\n0\r\n\r\n", 0},
	{"huge chunk", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff1\r\nabc\r\n0\r\n\r\n", 0},
	{"chunk without its end", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabcd\r\n0\r\n\r\n", 0},
	{"chunk that ends in LF", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\nabc\r\n0\r\n\r\n", 0},
	{"long chunk extension", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3;" + strings.Repeat("x", maxChunkLineLength) + "\r\nabc\r\n0\r\n\r\n", 0},
	{"bad trailer", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX y\r\n\r\n", 0},
	{"trailer that ends in LF", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX: y\n\r\n", 0},
	{"half a trailer", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX: y\r\n", 0},
}

//test:slow
func TestBadResponses(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		var response atomic.Value
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			respondOnce(response.Load().(string))(c, br)
		})))
		for _, c := range badResponses {
			response.Store(c.response)
			// An http.Client would repeat the request after a connection error.
			res, body, err := exchangeRaw(t, f.Server, getX)
			if c.want == 0 && err == nil {
				t.Errorf("%s: looks complete: %q", c.name, body)
			}
			if c.want != 0 && (err != nil || res.StatusCode != c.want) {
				t.Errorf("%s: %v %v", c.name, status(res), err)
			}
			if err := f.wait(t); !errors.Is(err, ErrBadResponse) {
				t.Errorf("%s: error %v", c.name, err)
			}
			response.Store(okResponse)
			if _, body, err := exchangeRaw(t, f.Server, getX); err != nil || body != "ok" {
				t.Errorf("%s: the next request: %q %v", c.name, body, err)
			}
			f.wait(t)
		}
	})
}

//test:slow
func TestGoodResponses(t *testing.T) {
	long := strings.Repeat("x", 300<<10)
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, c := range []struct {
			name, method, response, body string
			status                       int
			reuse                        bool // of the connection
		}{
			{"length", "GET", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", "ok", 200, true},
			{"same length twice", "GET", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok", "ok", 200, true},
			{"long", "GET", fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(long), long), long, 200, true},
			{"until the end", "GET", "HTTP/1.1 200 OK\r\n\r\nok", "ok", 200, false},
			{"HTTP/1.0", "GET", "HTTP/1.0 200 OK\r\n\r\nok", "ok", 200, false},
			{"HTTP/1.0, long", "GET", "HTTP/1.0 200 OK\r\n\r\n" + long, long, 200, false},
			{"HTTP/1.0, length", "GET", "HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok", "ok", 200, false},
			{"HTTP/1.0, keep-alive", "GET", "HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 2\r\n\r\nok", "ok", 200, true},
			{"announced close", "GET", "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok", "ok", 200, false},
			{"chunks", "GET", "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n1;a=b\r\no\r\n001 \r\nk\r\n0\r\n\r\n", "ok", 200, true},
			{"long chunk", "GET", fmt.Sprintf("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(long), long), long, 200, true},
			{"no reason", "GET", "HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n", "", 200, true},
			{"spaces before the status", "GET", "HTTP/1.1  200 OK\r\nContent-Length: 0\r\n\r\n", "", 200, true},
			{"list of equal lengths", "GET", "HTTP/1.1 200 OK\r\nContent-Length: 2, 2\r\n\r\nok", "ok", 200, true},
			{"length and chunks", "GET", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", "ok", 200, false},
			{"invalid length and chunks", "GET", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Length: x\r\n\r\n2\r\nok\r\n0\r\n\r\n", "ok", 200, false},
			{"chunks in HTTP/1.0", "GET", "HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", "ok", 200, false},
			{"coding identity", "GET", "HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\nContent-Length: 2\r\n\r\nok", "ok", 200, false},
			{"space before the colon of a length", "GET", "HTTP/1.1 200 OK\r\nContent-Length : 2\r\n\r\nok", "ok", 200, true},
			{"LF only", "GET", "HTTP/1.1 200 OK\nContent-Length: 2\n\nok", "ok", 200, true},
			{"no content", "GET", "HTTP/1.1 204 No Content\r\n\r\n", "", 204, true},
			{"not modified, with a length", "GET", "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", "", 304, true},
			{"head", "HEAD", "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", "", 200, true},
			{"head, chunked", "HEAD", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", "", 200, true},
			{"interim", "GET", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "", 200, true},
			{"long head", "GET", "HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 100<<10) + "\r\nContent-Length: 2\r\n\r\nok", "ok", 200, true},
			{"more than announced", "GET", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nokHTTP/1.1 200 OK\r\n\r\n", "ok", 200, false},
			{"body of a HEAD", "HEAD", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", "", 200, false},
			{"unknown status", "GET", "HTTP/1.1 799 Unknown\r\nContent-Length: 0\r\n\r\n", "", 799, true},
		} {
			script := respond(c.response)
			if !c.reuse {
				script = respondOnce(c.response)
			}
			f := newProxyServer(t, via, newProxy(t, rawUpstream(t, script)))
			for range 2 {
				r, _ := http.NewRequest(c.method, f.URL, nil)
				res, body, err := do(t, f.Server, r)
				if err != nil || res.StatusCode != c.status || body != c.body {
					t.Errorf("%s: %s, %d bytes, %v", c.name, status(res), len(body), err)
				}
				if err := f.wait(t); err != nil {
					t.Errorf("%s: %v", c.name, err)
				}
			}
			if idle := !f.p.pool.empty(); idle != c.reuse {
				t.Errorf("%s: the connection can be reused: %v", c.name, idle)
			}
		}
	})
}

// What a proxy must repair in a response (RFC 9112, 5.1, 5.2 and 6.3) reaches the client in
// its valid form.
func TestRepairedHeaders(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, c := range []struct{ header, name, want string }{
			{"X: a;\r\n  b;\r\n\tc", "X", "a;  b; c"},
			{"X: a\r\n \r\n b", "X", "a  b"},
			{"X: a\n b", "X", "a b"},
			{"X:\r\n a", "X", "a"},
			{"X:" + strings.Repeat("\r\n a", 100_000), "X", strings.Repeat(" a", 100_000)[1:]},
			{"X \t: a", "X", "a"},
			{"X: \xe4\xff", "X", "\xe4\xff"},
			{"Content-Length: 9\r\nTransfer-Encoding: chunked", "Content-Length", ""},
			{"Content-Length: 7, 7\r\nContent-Length: 7", "Content-Length", "7"},
		} {
			body := "2\r\nok\r\n0\r\n\r\n"
			if !strings.Contains(c.header, "chunked") {
				body = body[:7]
			}
			f := newProxyServer(t, via, newProxy(t, rawUpstream(t, respondOnce("HTTP/1.1 200 OK\r\n"+c.header+"\r\n\r\n"+body))))
			res, _, err := get(t, f.Server, "/")
			if err != nil {
				t.Errorf("%.40q: %v", c.header, err)
				continue
			}
			if got := res.Header.Values(c.name); strings.Join(got, "|") != c.want && !(c.want == "" && res.ContentLength == 2) {
				t.Errorf("%.40q: %.40q, want %.40q", c.header, got, c.want)
			}
		}
	})
}

// A response is parsed correctly when it arrives in two parts, for any split.
func TestSplitResponse(t *testing.T) {
	const response = "HTTP/1.1 103 Hint\r\nA: b\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nX: y\r\n\r\n2\r\nok\r\n0\r\nT: u\r\n\r\n"
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		split := make(chan int, 1)
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			for {
				if _, _, err := readRequest(br); err != nil {
					return
				}
				n := <-split
				io.WriteString(c, response[:n])
				io.WriteString(c, response[n:])
			}
		})))
		for n := range len(response) {
			split <- n
			res, body, err := get(t, f.Server, "/")
			if err != nil || body != "ok" || res.Header.Get("X") != "y" || res.Trailer.Get("T") != "u" {
				t.Fatalf("split at %d: %v %q %v", n, res, body, err)
			}
		}
	})
}

const pythonHandler = `
import http.server, sys
class H(http.server.BaseHTTPRequestHandler):
    protocol_version = sys.argv[1]
    def do_POST(self):
        body = self.rfile.read(int(self.headers['Content-Length']))
        self.send_response(200)
        if sys.argv[2] == 'length':
            self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *a): pass
s = http.server.ThreadingHTTPServer(('127.0.0.1', 0), H)
print(s.server_address[1], flush=True)
s.serve_forever()
`

const nodeHandler = `
const s = require('http').createServer((q, r) => {
  if (process.argv[2] === 'length') r.setHeader('Content-Length', q.headers['content-length']);
  q.pipe(r);
});
s.listen(0, '127.0.0.1', () => console.log(s.address().port));
`

// TestRealHandlers uses servers that are common in functions.
//
//test:slow
func TestRealHandlers(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"python HTTP/1.0":           {"python3", pythonHandler, "HTTP/1.0", "close"},
		"python HTTP/1.0, length":   {"python3", pythonHandler, "HTTP/1.0", "length"},
		"python HTTP/1.1, length":   {"python3", pythonHandler, "HTTP/1.1", "length"},
		"node, chunked":             {"node", nodeHandler, "chunked"},
		"node, with Content-Length": {"node", nodeHandler, "length"},
	} {
		parallel(t, name, func(t *testing.T) {
			url := startProgram(t, args[0], args[1], args[2:]...)
			for _, via := range []entryPoint{viaServe, viaSendTo} {
				f := newProxyServer(t, via, newProxy(t, url))
				for _, n := range []int{1, 1000, 1 << 20} {
					sent := bytes.Repeat([]byte("x"), n)
					for range 2 {
						res, got, err := do(t, f.Server, post(f.Server, bytes.NewReader(sent), false))
						if err != nil || res.StatusCode != 200 || got != string(sent) {
							t.Fatalf("%s: %s, %d of %d bytes, %v", via, status(res), len(got), n, err)
						}
					}
				}
			}
		})
	}
}

// startProgram runs a script that prints its port, and returns its URL.
func startProgram(t *testing.T, interpreter, script string, args ...string) string {
	t.Helper()
	path, err := exec.LookPath(interpreter)
	if err != nil {
		t.Skip(interpreter, "is not installed")
	}
	file := filepath.Join(t.TempDir(), "handler.js")
	if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(path, append([]string{file}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	port, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal("no port: ", err)
	}
	return "http://127.0.0.1:" + strings.TrimSpace(port)
}
