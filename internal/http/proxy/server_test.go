package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/weir-run/weir/test/support/programtest"
)

// assumeGo makes p reuse connections after requests with a body.
func (p *Proxy) assumeGo() {
	p.server.identity.Store(&serverIdentity{knownServer: &knownServers[0], epoch: p.server.epoch.Load()})
	p.server.keepsAlive.Store(true)
}

func (p *Proxy) identified() bool { return p.server.allowsReuseAfterBody(1) }

// ignoreBodies responds to each request with its path and does not read its body, which it
// then parses as the next request, like Python's http.server.
func ignoreBodies(c net.Conn, br *bufio.Reader) {
	for {
		r, err := http.ReadRequest(br)
		if err != nil {
			return
		}
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(r.RequestURI), r.RequestURI)
		if r.Close {
			return
		}
	}
}

// smuggled is a request body that is a request.
const smuggled = "GET /smuggled HTTP/1.1\r\nHost: h\r\n\r\n"

// checkPaths sends requests with the body smuggled, and some without a body, and checks that
// each gets its own response.
func checkPaths(t *testing.T, f *proxyServer, requests int) {
	t.Helper()
	for i := range requests {
		path := fmt.Sprint("/", i)
		r := post(f.Server, strings.NewReader(smuggled), i%5 == 3)
		r.URL.Path = path
		if i%3 == 0 {
			r.Method, r.Body, r.ContentLength = "GET", nil, 0
		}
		if i%4 == 1 {
			r.Method = "PUT"
		}
		res, body, err := do(t, f.Server, r)
		if err != nil || res.StatusCode != 200 || body != path {
			t.Fatalf("%s %s: %s %.60q %v", r.Method, path, status(res), body, err)
		}
	}
}

// If a handler does not read a request body, no other client gets the response to it.
func TestUnreadBody(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		checkPaths(t, newProxyServer(t, via, newProxy(t, rawUpstream(t, ignoreBodies))), 50)
	})
}

// Servers that are known to read the bodies that handlers leave are identified, and then
// get all requests on a few connections. If another server replaces such a server, it is no
// longer trusted.
func TestIdentifyServer(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		var opened atomic.Int32
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, r.RequestURI)
		}))
		s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				opened.Add(1)
			}
		}
		s.Start()
		f := newProxyServer(t, via, newProxy(t, s.URL))
		f.p.IdleTimeout = time.Minute
		programtest.Eventually(t, "the server is identified", func() bool {
			checkPaths(t, f, 3)
			return f.p.identified()
		})
		before := opened.Load()
		checkPaths(t, f, 100)
		if n := opened.Load() - before; n > 5 {
			t.Errorf("%d connections for 100 requests", n)
		}

		address := s.Listener.Addr().String()
		s.Close()
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Skip("the port was taken: ", err)
		}
		var group sync.WaitGroup
		group.Go(func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				group.Go(func() { defer c.Close(); ignoreBodies(c, bufio.NewReader(c)) })
			}
		})
		checkPaths(t, f, 50)
		l.Close()
		f.p.dropIdle()
		group.Wait()
	})
}

// No handler is called to identify a server.
//
//test:slow
func TestIdentifyCallsNoHandler(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, interpreter, script string
		known                     bool
	}{
		{"node", "node", `let n = 0; const s = require('http').createServer((q, r) => r.end(q.url == '/count' ? '' + n : (n++, q.url)));
			s.listen(0, '127.0.0.1', () => console.log(s.address().port))`, true},
		{"python", "python3", `
import http.server
n = 0
class H(http.server.BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'
    def do_GET(s):
        global n
        b = str(n) if s.path == '/count' else s.path
        n += s.path != '/count'
        s.send_response_only(200); s.send_header('Content-Length', str(len(b))); s.end_headers(); s.wfile.write(b.encode())
    do_POST = do_PUT = do_GET
    def log_message(*a): pass
s = http.server.ThreadingHTTPServer(('127.0.0.1', 0), H)
print(s.server_address[1], flush=True)
s.serve_forever()`, false},
	} {
		parallel(t, c.name, func(t *testing.T) {
			f := newProxyServer(t, viaServe, newProxy(t, startProgram(t, c.interpreter, c.script)))
			sent := 0
			for range 3 {
				checkPaths(t, f, 40)
				f.p.identifyServer(serverSignature{dated: c.known})
				sent += 40
			}
			if f.p.identified() != c.known {
				t.Errorf("identified: %v, want %v", f.p.identified(), c.known)
			}
			if _, n, err := get(t, f.Server, "/count"); err != nil || n != fmt.Sprint(sent) {
				t.Errorf("the handler was called %s times, want %d: %v", n, sent, err)
			}
		})
	}
}

//test:slow
func TestIdentifyGunicorn(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("gunicorn"); err != nil {
		t.Skip("gunicorn is not installed")
	}
	p := newProxy(t, startProgram(t, "python3", `
import os, socket
s = socket.create_server(('127.0.0.1', 0))
s.set_inheritable(True)
print(s.getsockname()[1], flush=True)
os.execlp('gunicorn', 'gunicorn', '--log-level', 'error', '--threads', '4', '-b', 'fd://%d' % s.fileno(), 'wsgiref.simple_server:demo_app')`))
	programtest.Eventually(t, "gunicorn is identified", func() bool {
		p.identifyServer(serverSignature{dated: true})
		return p.identified()
	})
}

// A connection that is not reused is closed by the upstream first. Otherwise its port could
// not be used again for a minute.
func TestUpstreamClosesFirst(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		closedByProxy := make(chan bool, 1)
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			r, _, err := readRequest(br)
			if err != nil {
				return
			}
			io.WriteString(c, okResponse)
			if !r.Close {
				t.Error("the request has no Connection: close")
			}
			c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
			_, err = c.Read(make([]byte, 1))
			closedByProxy <- !isTimeout(err)
		})))
		for range 3 {
			if res, _, err := do(t, f.Server, post(f.Server, strings.NewReader("x"), false)); err != nil || res.StatusCode != 200 {
				t.Fatal(status(res), err)
			}
			if receive(t, closedByProxy) {
				t.Error("the proxy closed the connection first")
			}
		}
	})
}

// A server that closes each connection a little after its response, without announcing it,
// does not cause a 502.
//
//test:slow
func TestUpstreamClosesLater(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		var n atomic.Int32
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			r, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(r.RequestURI), r.RequestURI)
			time.Sleep(time.Duration(n.Add(1)%20) * 50 * time.Microsecond)
		})))
		checkPaths(t, f, 200)
	})
}

// A server with a single thread waits for the next request on an idle connection. It still
// serves a request that needs a connection of its own.
func TestSingleThreadedServer(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		var one sync.Mutex
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			one.Lock()
			defer one.Unlock()
			ignoreBodies(c, br)
		})))
		f.p.IdleTimeout = time.Hour
		if _, _, err := get(t, f.Server, "/"); err != nil {
			t.Fatal(err)
		}
		checkPaths(t, f, 40)
	})
}

// A server that uses Nagle's algorithm and writes head and body separately does not wait
// for a delayed acknowledgement.
func TestNoDelayedAcknowledgement(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			c.(*net.TCPConn).SetNoDelay(false)
			for {
				if _, _, err := readRequest(br); err != nil {
					return
				}
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
				io.WriteString(c, "ok")
			}
		})))
		const delay = 30 * time.Millisecond // a delayed acknowledgement takes 40 ms
		shortest := time.Hour
		for i := 0; i < 500 && shortest > delay; i++ { // the fault delays every request
			start := time.Now()
			if _, body, err := get(t, f.Server, "/"); err != nil || body != "ok" {
				t.Fatal(body, err)
			}
			if i > 30 { // the kernel does not delay the first acknowledgements
				shortest = min(shortest, time.Since(start))
			}
		}
		if shortest > delay {
			t.Errorf("each request took at least %v", shortest)
		}
	})
}

// After a server has ignored Expect: 100-continue twice, long bodies are sent immediately.
//
//test:slow
func TestServerIgnoresExpect(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		expected := make(chan bool, 1)
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			if r, _, err := readRequest(br); err == nil {
				expected <- r.Header.Get("Expect") != ""
				io.WriteString(c, okResponse)
			}
		})))
		for i := range maxIgnoredExpects + 2 {
			r := post(f.Server, strings.NewReader(strings.Repeat("x", 1<<20)), false)
			r.Header.Set("Expect", "100-continue")
			if res, _, err := do(t, f.Server, r); err != nil || res.StatusCode != 200 {
				t.Fatal(status(res), err)
			}
			if got, want := receive(t, expected), i < maxIgnoredExpects; got != want {
				t.Errorf("request %d was sent with Expect: %v, want %v", i, got, want)
			}
		}
	})
}

// imitate returns a script for rawUpstream that leaves bodies in the connection and sends the Server
// header name. It calls unknown with what it has received if that begins with a space.
func imitate(name string, unknown func(c net.Conn, received []byte)) func(net.Conn, *bufio.Reader) {
	return func(c net.Conn, br *bufio.Reader) {
		for {
			if first, err := br.Peek(1); err != nil {
				return
			} else if first[0] == ' ' {
				received, _ := br.Peek(br.Buffered())
				unknown(c, received)
				return
			}
			r, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nServer: %s\r\nDate: today\r\nContent-Length: %d\r\n\r\n%s", name, len(r.RequestURI), r.RequestURI)
			if r.Close {
				return
			}
		}
	}
}

// A handler that leaves bodies in the connection is not trusted, whatever it copies from another
// server. It is not asked again and again either.
//
//test:slow
func TestImitatedServer(t *testing.T) {
	t.Parallel()
	reply := func(response string) func(*testing.T) func(net.Conn, []byte) {
		return func(*testing.T) func(net.Conn, []byte) {
			return func(c net.Conn, _ []byte) { io.WriteString(c, response) }
		}
	}
	for name, newUnknown := range map[string]func(*testing.T) func(net.Conn, []byte){
		"only the header":   reply(""),
		"also in its error": reply("HTTP/1.1 400 Bad Request\r\nServer: nginx\r\nConnection: close\r\n\r\n"),
		"error like Puma's": reply("HTTP/1.1 400 Bad Request\r\n\r\n"),
		"error like Node's": reply("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"),
		"passes unknown bytes on to nginx": func(t *testing.T) func(net.Conn, []byte) {
			address := nginx("", "").run(t)
			return func(c net.Conn, received []byte) {
				if next, err := net.Dial("tcp", address); err == nil {
					defer next.Close()
					next.Write(received)
					io.Copy(c, next)
				}
			}
		},
	} {
		parallel(t, name, func(t *testing.T) {
			unknown := newUnknown(t)
			var asked atomic.Int32
			start := time.Now()
			f := newProxyServer(t, viaServe, newProxy(t, rawUpstream(t, imitate("nginx", func(c net.Conn, received []byte) {
				asked.Add(1)
				unknown(c, received)
			}))))
			programtest.Eventually(t, "the server was asked", func() bool {
				checkPaths(t, f, 12)
				f.p.server.mu.Lock()
				defer f.p.server.mu.Unlock()
				return asked.Load() > 0 && !f.p.server.asking
			})
			checkPaths(t, f, 100)
			if f.p.identified() || asked.Load() > 2+int32(time.Since(start)/busyServerBackoff) { // one is for closesEarly
				t.Errorf("identified: %v, asked %d times", f.p.identified(), asked.Load())
			}
		})
	}
}

// A server that has announced the end of a connection is no longer trusted if the next connection
// comes late, or has other headers.
func TestServerReplacedAfterRegularClose(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		pause time.Duration
	}{{"other", 0}, {"same", time.Second}} {
		var replaced atomic.Bool
		f := newProxyServer(t, viaServe, newProxy(t, rawUpstream(t, func(conn net.Conn, br *bufio.Reader) {
			if replaced.Swap(true) {
				imitate(c.name, func(net.Conn, []byte) {})(conn, br)
			} else {
				respondOnce("HTTP/1.1 200 OK\r\nServer: same\r\nDate: today\r\nConnection: close\r\nContent-Length: 2\r\n\r\n/a")(conn, br)
			}
		})))
		f.p.assumeGo()
		f.p.server.identity.Load().signature = serverSignature{"same", true}
		postPath(t, f, "/a", 200)
		if f.wait(t); !f.p.identified() {
			t.Fatal("the server was forgotten after a regular close")
		}
		earlier := f.p.server.lastSeen.Load().Add(-c.pause)
		f.p.server.lastSeen.Store(&earlier)
		if _, body, err := get(t, f.Server, "/b"); err != nil || body != "/b" || f.wait(t) != nil {
			t.Fatal(body, err)
		}
		if f.p.identified() {
			t.Errorf("%s: still trusted", c.name)
		}
	}
}

// A recognized server that closes its first connection without announcing it gets no POST on a reused one.
func TestKnownServerWithoutKeepAlive(t *testing.T) {
	t.Parallel()
	p := newProxy(t, rawUpstream(t, func(net.Conn, *bufio.Reader) {}))
	c, err := p.dial(t.Context(), time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	programtest.Eventually(t, "the connection is closed", c.Readable)
	p.assumeGo()
	p.server.keepsAlive.Store(false)
	if x := (&exchange{proxy: p}); x.serverKeepsConnOpen(c) || p.server.keepsAlive.Load() || p.identified() {
		t.Error("the server is still trusted")
	}
	for range connsBeforeServerProbe {
		if now := time.Now(); p.server.shouldIdentify(serverSignature{}, now, now) {
			t.Error("the server is identified again")
		}
	}
}

// Rare requests cause no serverProbeRequest, and a server that is forgotten all the time gets few.
func TestIdentifyIsRare(t *testing.T) {
	for gap, want := range map[time.Duration]int{time.Second: 0, time.Millisecond: serverProbeBurst + 7} {
		var s serverInfo
		now, asked := time.Now(), 0
		for range 1000 {
			if now = now.Add(gap); s.shouldIdentify(serverSignature{}, now, now) {
				s.asking = false
				asked++
			}
		}
		if asked != want {
			t.Errorf("a request every %v: asked %d times, want %d", gap, asked, want)
		}
	}
}

func FuzzMatches(f *testing.F) {
	f.Add("a*b*", "a b")
	f.Add("*aa*a", "aa")
	f.Fuzz(func(t *testing.T, pattern, s string) {
		re, err := regexp.Compile(`(?s)^` + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, `.*`) + `$`)
		if err == nil && utf8.ValidString(s) && matchesWildcard(pattern, s) != re.MatchString(s) {
			t.Errorf("matches(%q, %q) = %v", pattern, s, matchesWildcard(pattern, s))
		}
	})
}

// Hypercorn may still close a connection shortly after its response, so no request takes it that early.
func TestUnsteadyServer(t *testing.T) {
	t.Parallel()
	f := newProxyServer(t, viaServe, newProxy(t, rawUpstream(t, respond("HTTP/1.1 200 OK\r\nServer: hypercorn-h11\r\nContent-Length: 0\r\n\r\n"))))
	if _, _, err := get(t, f.Server, "/"); err != nil || f.wait(t) != nil || f.p.idleConns() != 1 {
		t.Fatal(err, f.p.idleConns())
	}
	c := f.p.pool.idle[0]
	defer c.Close()
	if f.p.pool.get(c.idleSince.Add(closeDetectionDelay/2), time.Hour, false, c.place, false) != nil {
		t.Fatal("the connection was used before settleTime")
	}
	if f.p.pool.get(c.idleSince.Add(closeDetectionDelay), time.Hour, false, c.place, false) != c {
		t.Error("the connection was not used after settleTime")
	}
}

// A GET is repeated if the server's idle timeout ends its connection while it arrives.
func TestIdleTimeoutMeetsRequest(t *testing.T) {
	t.Parallel()
	script, served := closeFirst(func(c *net.TCPConn) { readRequest(bufio.NewReader(c)) }, make(chan struct{}, 1))
	f := newProxyServer(t, viaServe, newProxy(t, rawUpstream(t, script)))
	f.p.server.identity.Store(&serverIdentity{knownServer: &knownServer{patient: true}})
	f.p.addIdle(t).idleSince = time.Now().Add(-5 * time.Second)
	if res, body, err := get(t, f.Server, "/"); err != nil || body != "ok" || served.Load() != 1 {
		t.Errorf("%s %q %v, served %d times", status(res), body, err, served.Load())
	}
}
