package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestNew(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ url, network, address, base, err string }{
		{url: "http://127.0.0.1:5000", network: "tcp", address: "127.0.0.1:5000"},
		{url: "http://127.0.0.1", network: "tcp", address: "127.0.0.1:80"},
		{url: "http://[::1]:3000/", network: "tcp", address: "[::1]:3000"},
		{url: "http://localhost:3000/base/", network: "tcp", address: "localhost:3000", base: "/base"},
		{url: "http://localhost:3000/a%2Fb", network: "tcp", address: "localhost:3000", base: "/a%2Fb"},
		{url: "unix:///run/f.sock", network: "unix", address: "/run/f.sock"},
		{url: "unix://f.sock", err: "unix:///path/to.sock"},
		{url: "unix:///", err: "unix:///path/to.sock"},
		{url: "https://127.0.0.1", err: "expected http://"},
		{url: "127.0.0.1:5000", err: "upstream"},
		{url: "http://:5000", err: "host is missing"},
		{url: "http://h?x=1", err: "only host"},
		{url: "http://u:p@h", err: "only host"},
		{url: "http://h:port", err: "port"},
		{url: "", err: "expected http://"},
	} {
		p, err := New(c.url)
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("New(%q): error %v, want %q in it", c.url, err, c.err)
			}
			continue
		}
		if err != nil || p.network != c.network || p.address != c.address || p.base != c.base {
			t.Errorf("New(%q) = %+v, %v", c.url, p, err)
		}
	}
}

func TestUnixUpstream(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "f.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Host+r.RequestURI)
	})}
	go s.Serve(l)
	t.Cleanup(func() { s.Close() })
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, "unix://"+socket))
		if res, body, err := exchangeRaw(t, f.Server, "GET /x HTTP/1.0\r\n\r\n"); err != nil || res.StatusCode != 200 || body != "localhost/x" {
			t.Fatalf("%v %q %v", status(res), body, err)
		}
	})
}

func TestUnreachable(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, unusedURL(t)))
		if _, err := f.p.Knock(t.Context()); !errors.Is(err, ErrUnreachable) {
			t.Errorf("Knock: %v", err)
		}
		res, _, err := get(t, f.Server, "/")
		if err != nil || res.StatusCode != http.StatusBadGateway {
			t.Fatalf("%v %v", status(res), err)
		}
		if err := f.wait(t); !errors.Is(err, ErrUnreachable) {
			t.Error(err)
		}
	})
}

// TestDialTimeout uses a listener whose queue is full. It does not respond to new
// connections, like a machine that has failed.
func TestDialTimeout(t *testing.T) {
	t.Parallel()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(fd)
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: bound.(*syscall.SockaddrInet4).Port}
	for full := false; !full; {
		c, err := net.DialTimeout("tcp", addr.String(), 200*time.Millisecond)
		if full = err != nil; !full {
			defer c.Close()
		}
	}
	p := newProxy(t, "http://"+addr.String())
	p.DialTimeout = 100 * time.Millisecond
	g := newGateway(t, sendTo(p))
	send(t, g.Server, postX)
	err = g.wait(t)
	wantAttempt(t, "queue full", err, StageNotSent, ErrUnreachable)
	var timeout net.Error
	if !errors.As(err, &timeout) || !timeout.Timeout() {
		t.Errorf("%v is not a timeout", err)
	}
}

func TestUnacknowledgedTimeout(t *testing.T) {
	t.Parallel()
	url := rawUpstream(t, respond(okResponse))
	for _, timeout := range []time.Duration{0, 30 * time.Second} {
		p := newProxy(t, url)
		p.UnacknowledgedTimeout = timeout
		c, err := p.dial(t.Context(), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := c.Raw.Control(func(fd uintptr) {
			got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
			if err != nil || got != int(timeout.Milliseconds()) {
				t.Errorf("TCP_USER_TIMEOUT is %d ms, %v; want %v", got, err, timeout)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// Serve adds X-Duration-Seconds and removes the headers that only a fwatchdog may set.
func TestServeResponseHeader(t *testing.T) {
	t.Parallel()
	f := newProxyServer(t, viaServe, newProxy(t, rawUpstream(t, respondOnce("HTTP/1.1 103 Early Hints\r\nX-Watchdog-Reject: a\r\nLink: </x>\r\n\r\n"+
		"HTTP/1.1 200 OK\r\nx-watchdog-reject: a\r\nX-OpenFaaS-Internal: b\r\nX-Duration-Seconds: 9\r\nConnection: close, X-Hop\r\nX-Hop: 1\r\n"+
		"Trailer: X-Watchdog-Reject, X-Sum\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 7\r\nX-Watchdog-Reject: a\r\nX-Openfaas-Internal: b\r\n\r\n"))))
	raw, err := io.ReadAll(send(t, f.Server, "GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	text := strings.ToLower(string(raw))
	for _, not := range []string{"reject", "internal", "x-hop", "seconds: 9"} {
		if strings.Contains(text, not) {
			t.Errorf("the response contains %q:\n%s", not, raw)
		}
	}
	for _, want := range []string{"103 early hints\r\nlink: </x>", "x-sum: 7", strings.ToLower(contract.HeaderDuration) + ": 0."} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing:\n%s", want, raw)
		}
	}
}

func TestExecDeadline(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	f := newProxyServer(t, viaServe, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		r, _, err := readRequest(br)
		if err != nil {
			return
		}
		if r.URL.Path == "/started" {
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")
		}
		<-release
	})))
	defer close(release)
	f.timeout = 50 * time.Millisecond
	if res, _, err := get(t, f.Server, "/"); err != nil || res.StatusCode != http.StatusGatewayTimeout {
		t.Errorf("%v %v", status(res), err)
	}
	if err := f.wait(t); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		f.timeout = timeout
		res, body, err := get(t, f.Server, "/started")
		if err := f.wait(t); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		if res == nil || res.StatusCode == http.StatusGatewayTimeout {
			return false // the deadline was exceeded before the client had the head
		}
		if err == nil || body != "data: 1\n\n" {
			t.Errorf("an interrupted stream ended as %q, %v", body, err)
		}
		return true
	})
}

// A client that has stopped reading delays the response until the deadline. It has not
// disconnected.
func TestExecDeadlineWithStalledClient(t *testing.T) {
	t.Parallel()
	f := httpUpstream(t, viaServe, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for event := bytes.Repeat([]byte("x"), 1<<16); ; {
			if _, err := w.Write(event); err != nil {
				return
			}
		}
	})
	f.timeout = 500 * time.Millisecond
	c, err := net.Dial("tcp", f.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if err := f.wait(t); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

// If the upstream aborts a response while the client does not read, the exchange ends.
func TestResetWithStalledClient(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			if _, _, err := readRequest(br); err != nil {
				return
			}
			io.WriteString(c, "HTTP/1.1 200 OK\r\n\r\n")
			c.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
			for err := error(nil); err == nil; {
				_, err = c.Write(make([]byte, 1<<20))
			}
			c.(*net.TCPConn).SetLinger(0)
			c.Close()
		})))
		send(t, f.Server, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		if err := f.wait(t); !errors.Is(err, ErrBadResponse) {
			t.Error(err)
		}
	})
}

// The write deadline applies to all responses except event streams.
func TestWriteDeadline(t *testing.T) {
	t.Parallel()
	for _, contentType := range []string{"text/plain", "text/event-stream"} {
		parallel(t, contentType, func(t *testing.T) {
			var deadline atomic.Pointer[time.Time]
			f := httpUpstream(t, viaServe, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", contentType)
				io.WriteString(w, "a")
				http.NewResponseController(w).Flush()
				select {
				case <-r.Context().Done():
				case <-time.After(time.Until(*deadline.Load()) + 100*time.Millisecond):
					io.WriteString(w, "b")
				}
			})
			timeout := time.Duration(0)
			front := httpservertest.Start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				end := time.Now().Add(timeout)
				deadline.Store(&end)
				http.NewResponseController(w).SetWriteDeadline(end)
				err := f.p.Serve(w, r, time.Time{}, end)
				f.errs <- err
				if err != nil {
					panic(http.ErrAbortHandler)
				}
			}))
			t.Cleanup(front.Close)
			programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
				timeout = d
				res, body, err := get(t, front, "/")
				end := f.wait(t)
				switch {
				case res == nil:
					return false
				case contentType == "text/event-stream":
					if err != nil || end != nil || body != "ab" {
						t.Errorf("%q %v %v", body, err, end)
					}
				case err == nil || !errors.Is(end, context.DeadlineExceeded):
					t.Errorf("%q %v %v, want an incomplete response", body, err, end)
				}
				return true
			})
		})
	}
}

// The head, or the rest of the body, takes longer than clientWatchDelay.
func TestSlowResponse(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		paused, resume := make(chan struct{}, 1), make(chan struct{})
		defer close(resume)
		pauseFor := func(r *http.Request, path string) {
			if r.URL.Path == path {
				paused <- struct{}{}
				<-resume
			}
		}
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
			pauseFor(r, "/head")
			w.Header().Set("Content-Length", "4")
			io.WriteString(w, "ok")
			http.NewResponseController(w).Flush()
			pauseFor(r, "/body")
			io.WriteString(w, "ay")
		})
		awaitWatching := f.observeWatching(t)
		for _, path := range []string{"/head", "/head", "/body"} { // on a new connection, then on a used one
			c := send(t, f.Server, "GET "+path+" HTTP/1.1\r\nHost: h\r\n\r\n")
			receive(t, paused)
			awaitWatching()
			resume <- struct{}{}
			if _, body, err := readResponse(bufio.NewReader(c), "GET"); err != nil || body != "okay" {
				t.Errorf("%s: %q %v", path, body, err)
			}
		}
	})
}

// When the client disconnects, before or after clientWatchDelay, the connection to the upstream
// is closed.
func TestClientDisconnects(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		started, ended := make(chan struct{}, 1), make(chan struct{}, 1)
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
			started <- struct{}{}
			if _, err := io.Copy(io.Discard, r.Body); err == nil {
				<-r.Context().Done()
			}
			ended <- struct{}{}
		})
		awaitWatching := f.observeWatching(t)
		for i, request := range []string{
			getX,
			getX,
			"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi",
			"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\nhi",
			"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n",
		} {
			c := send(t, f.Server, request)
			receive(t, started)
			if i%2 == 1 {
				awaitWatching()
			}
			c.Close()
			receive(t, ended)
			err := f.wait(t)
			var body *requestbody.Error
			if !errors.Is(err, context.Canceled) && !errors.As(err, &body) {
				t.Errorf("%q: %v", request, err)
			}
		}
	})
}

// An upstream that reads nothing and does not respond, or closes the connection.
//
//test:slow
func TestNoResponse(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, c := range []struct {
			name   string
			status int
			err    error
		}{
			{"silent", 504, context.DeadlineExceeded},
			{"closes", 502, ErrBadResponse},
		} {
			parallel(t, c.name, func(t *testing.T) {
				release := make(chan struct{})
				f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(_ net.Conn, br *bufio.Reader) {
					if c.name == "silent" {
						<-release
					}
					br.Peek(1)
				})))
				defer close(release)
				for _, n := range []int{0, 10, maxInlineBody, 8 << 20} {
					programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
						if c.name == "silent" {
							f.timeout = timeout
						}
						res, _, err := do(t, f.Server, post(f.Server, strings.NewReader(strings.Repeat("x", n)), false))
						end := f.wait(t)
						if c.name == "silent" && statusOf(end) == http.StatusRequestTimeout {
							return false // it expired while the client was sending
						}
						// The client may see a broken connection while it sends a long body.
						if n <= maxInlineBody && (err != nil || res.StatusCode != c.status) {
							t.Errorf("%d bytes: %v %v", n, status(res), err)
						}
						if !errors.Is(end, c.err) {
							t.Errorf("%d bytes: %v", n, end)
						}
						return true
					})
				}
			})
		}
	})
}
