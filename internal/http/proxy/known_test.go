package proxy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// realServer is a server whose handler responds with the path and does not read the body.
type realServer struct {
	name  string // in knownServers, and after a comma what is special
	needs string // a shell command that fails if the server is not installed
	start string // a shell command, run in a copy of testdata/servers with $PORT
}

func nginx(name, settings string) realServer {
	return realServer{name, "command -v nginx", `echo "daemon off; master_process off; pid pid; events {} http { access_log off; ` + settings +
		` client_max_body_size 0; server { listen 127.0.0.1:$PORT; return 200 \$uri; } }" >conf; exec nginx -e stderr -p . -c conf`}
}

// python uses Debian's interpreter, or the one in $PYTHON.
func python(name, modules, arguments string) realServer {
	const interpreter = "${PYTHON:-/usr/bin/python3} "
	return realServer{name, interpreter + "-c 'import " + modules + "'", "exec " + interpreter + arguments}
}

func java(name, jars, arguments string) realServer {
	paths := "/usr/share/java/" + strings.ReplaceAll(jars, " ", ".jar /usr/share/java/") + ".jar"
	return realServer{name, "command -v javac && ls " + paths, "exec java -XX:TieredStopAtLevel=1 -cp " + strings.ReplaceAll(paths, " ", ":") + " " + arguments}
}

var realServers = []realServer{
	nginx("nginx", ""),
	nginx("nginx, without its version", "server_tokens off; keepalive_requests 20;"),
	{"Apache", "command -v apache2", "exec apache2 -X -d . -f apache.conf"},
	python("uvicorn, h11", "uvicorn", "-m uvicorn --http h11 --port $PORT --no-access-log app:asgi"),
	python("uvicorn, httptools", "uvicorn, httptools", "-m uvicorn --http httptools --port $PORT --no-access-log --no-server-header app:asgi"),
	python("uvicorn, without headers", "uvicorn", "-m uvicorn --http h11 --port $PORT --no-access-log --no-server-header --no-date-header app:asgi"),
	python("Hypercorn", "hypercorn", "-m hypercorn -b 127.0.0.1:$PORT app:asgi"),
	python("aiohttp", "aiohttp", "app.py"),
	python("waitress", "waitress", "-m waitress --listen 127.0.0.1:$PORT --ident other app:wsgi"),
	python("gunicorn", "gunicorn", "-m gunicorn --threads 4 -b 127.0.0.1:$PORT app:wsgi"),
	{"Puma", "command -v puma", "exec puma -e production -b tcp://127.0.0.1:$PORT"},
	{"Go, Caddy", "command -v caddy", `echo "{
		admin off
	}
	:$PORT {
		bind 127.0.0.1
		respond {path}
	}" >Caddyfile; HOME=. exec caddy run`},
	java("Tomcat, as in Spring Boot", "tomcat10-embed-core tomcat10-annotations-api", "OnTomcat.java"),
	java("Jetty", "jetty9-server jetty9-http jetty9-io jetty9-util servlet-api", "OnJetty.java"),
}

// run starts the server and returns its address.
func (s realServer) run(t *testing.T) string {
	t.Helper()
	if exec.Command("sh", "-c", s.needs).Run() != nil {
		t.Skip("an HTTP server such as nginx, uvicorn or Tomcat is not installed")
	}
	address := programtest.FreeAddr(t)
	_, port, _ := net.SplitHostPort(address)
	cmd := exec.Command("sh", "-c", s.start)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = t.TempDir(), append(os.Environ(), "PORT="+port), &syscall.SysProcAttr{Setpgid: true}
	if err := os.CopyFS(cmd.Dir, os.DirFS(filepath.Join("testdata", "servers"))); err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
		if t.Failed() {
			t.Log(log.String())
		}
	})
	p := newProxy(t, "http://"+address)
	programtest.Eventually(t, "the server listens", func() bool { return p.CheckListening(t.Context()) == nil })
	p.Close()
	return address
}

// countConnections returns the number of connections that p opens from now on.
func countConnections(p *Proxy) *atomic.Int32 {
	var n atomic.Int32
	p.OnConnect = func() { n.Add(1) }
	return &n
}

// awaitIdentified sends requests until connections are reused.
func awaitIdentified(t *testing.T, f *proxyServer) {
	t.Helper()
	programtest.Eventually(t, "the server is identified", func() bool {
		checkPaths(t, f, 12)
		return f.p.identified()
	})
}

// Each known server is recognized and gets POSTs on few connections. After a body that its handler
// has not read, it responds to the next request or closes the connection.
//
//test:slow
func TestRealServers(t *testing.T) {
	t.Parallel()
	for _, s := range realServers {
		parallel(t, s.name, func(t *testing.T) {
			address := s.run(t)
			p := newProxy(t, "http://"+address)
			opened := countConnections(p)
			f := newProxyServer(t, viaServe, p)
			checkPaths(t, f, 2)
			name, _, _ := strings.Cut(s.name, ",")
			var response string
			programtest.Eventually(t, "a response to identifyRequest", func() bool {
				response, _ = p.sendRawRequest(false, serverProbeRequest+serverProbeRequestTail)
				return response != ""
			})
			known := matchKnownServer(response)
			if known == nil || known.name != name {
				t.Fatalf("recognized as %v: %q", known, response)
			}
			checkUnreadBodies(t, address, known)
			awaitIdentified(t, f)
			before, asked := opened.Load(), p.server.identity.Load()
			for i := range 220 { // Apache and Tomcat close a connection after 100
				postPath(t, f, fmt.Sprint("/", i), 200)
			}
			if n := opened.Load() - before; n > 40 {
				t.Errorf("%d connections for 220 requests", n)
			}
			if p.server.identity.Load() != asked {
				t.Error("the server was identified again")
			}
			for i := 0; known.closesAfterError && i < 5; i++ {
				postPath(t, f, "/raise", 500)
				postPath(t, f, "/next", 200)
			}
		})
	}
}

func postPath(t *testing.T, f *proxyServer, path string, want int) {
	t.Helper()
	r := post(f.Server, strings.NewReader(smuggled), false)
	r.URL.Path = path
	if res, body, err := do(t, f.Server, r); err != nil || res.StatusCode != want || body != path {
		t.Fatalf("POST %s: %s %.60q %v", path, status(res), body, err)
	}
}

// checkUnreadBodies sends bodies that consist of requests directly to a server. A late body
// follows the response, if the server sends that without waiting.
func checkUnreadBodies(t *testing.T, address string, known *knownServer) {
	t.Helper()
	for _, size := range []int{len(smuggled), maxInlineBody, 200 << 10, 3 << 20} {
		for _, form := range []string{"plain", "chunked", "late", "late and chunked"} {
			chunked := strings.Contains(form, "chunked")
			if int64(size) > known.maxBody {
				continue
			}
			body := strings.Repeat(smuggled, size/len(smuggled))
			framing := fmt.Sprint("Content-Length: ", len(body))
			if chunked {
				framing, body = "Transfer-Encoding: chunked", fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(body), body)
			}
			err := checkUnreadBody(address, framing, body, strings.HasPrefix(form, "late"))
			if closed := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET); err != nil && !(closed && known.unsteady) {
				t.Errorf("%d bytes, %s: %v", size, form, err)
			}
		}
	}
}

func checkUnreadBody(address, framing, body string, late bool) error {
	c, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	br, head := bufio.NewReader(c), "POST /first HTTP/1.1\r\nHost: h\r\n"+framing+"\r\n\r\n"
	if late {
		io.WriteString(c, head)
		head = ""
		c.SetDeadline(time.Now().Add(30 * time.Millisecond))
		br.Peek(1)
	}
	c.SetDeadline(time.Now().Add(maxWait))
	_, writeErr := io.WriteString(c, head+body)
	res, path, err := readResponse(br, "POST")
	switch {
	case writeErr != nil && !isTimeout(writeErr), err == nil && res.Close:
		return nil // the proxy does not reuse such a connection
	case err != nil || path != "/first":
		return fmt.Errorf("first response: %s %.60q %v", status(res), path, err)
	}
	io.WriteString(c, "POST /second HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
	if res, path, err = readResponse(br, "POST"); err != nil || path != "/second" {
		return fmt.Errorf("second response: %s %.60q %w", status(res), path, err)
	}
	return nil
}

// After a pause, GETs to nginx find their connections, even if there never was a POST. A POST does
// not use them, because nginx may be configured to close them at that moment.
func TestPauseWithNginx(t *testing.T) {
	t.Parallel()
	p := newProxy(t, "http://"+nginx("", "").run(t))
	opened := countConnections(p)
	f := newProxyServer(t, viaServe, p)
	programtest.Eventually(t, "nginx is identified", func() bool {
		p.dropIdle()
		get(t, f.Server, "/")
		f.wait(t)
		return p.server.hasLongKeepAlive()
	})
	p.pool.mu.Lock()
	p.IdleTimeout = 0
	p.pool.mu.Unlock()
	p.dropIdle()
	for range 20 {
		c, err := p.dial(t.Context(), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		p.pool.put(c, time.Now())
	}
	for _, c := range []struct {
		request string
		opened  int32
	}{{getX, 0}, {postX, 1}} {
		p.age(5 * time.Second)
		before := opened.Load()
		if _, body, err := exchangeRaw(t, f.Server, c.request); err != nil || body != "/x" || f.wait(t) != nil {
			t.Fatal(body, err)
		}
		if n := opened.Load() - before; n != c.opened || p.idleConns() < 19 {
			t.Errorf("%.4s: %d new and %d idle connections, want %d and about 20", c.request, n, p.idleConns(), c.opened)
		}
	}
	if p.age(longKeepAliveIdleTimeout); p.idleConns() != 0 || p.identified() {
		t.Errorf("%d idle connections after patientIdleTimeout, identified: %v", p.idleConns(), p.identified())
	}
}
