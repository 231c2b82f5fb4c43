package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// idleConns returns the number of idle connections.
func (p *Proxy) idleConns() int {
	p.pool.mu.Lock()
	defer p.pool.mu.Unlock()
	return len(p.pool.idle)
}

// age adds d to the time for which the idle connections have been idle.
func (p *Proxy) age(d time.Duration) {
	p.pool.mu.Lock()
	for _, c := range p.pool.idle {
		c.idleSince = c.idleSince.Add(-d)
	}
	p.pool.mu.Unlock()
	p.pool.closeExpired()
}

// dropIdle closes the idle connections.
func (p *Proxy) dropIdle() {
	p.pool.mu.Lock()
	defer p.pool.mu.Unlock()
	for _, c := range p.pool.idle {
		c.Close()
	}
	p.pool.idle = nil
}

// addIdle adds a connection to the pool that does not expire and always looks open, as if
// the upstream closed it immediately after the check.
func (p *Proxy) addIdle(t testing.TB) *conn {
	t.Helper()
	c, err := p.dial(context.Background(), time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	c.IsReadable = func(uintptr) bool { return false }
	p.server.keepsAlive.Store(true)
	p.pool.put(c, time.Now().Add(time.Hour))
	return c
}

// TestReadableDuringSignals: a signal that interrupts the check does not make a connection look
// readable. Go's scheduler sends many signals.
func TestReadableDuringSignals(t *testing.T) {
	t.Parallel()
	p := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) { br.ReadByte() }))
	c, err := p.dial(t.Context(), time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var signals sync.WaitGroup
	defer signals.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	signals.Go(func() {
		for ctx.Err() == nil {
			_ = syscall.Kill(os.Getpid(), syscall.SIGURG)
		}
	})
	for i := range 20_000 {
		if c.Readable() {
			t.Fatalf("readable at check %d", i)
		}
	}
}

func TestIdleTimeout(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		var open atomic.Int32
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			open.Add(1)
			defer open.Add(-1)
			respond(okResponse)(c, br)
		})))
		for _, f.p.IdleTimeout = range []time.Duration{0, 50 * time.Millisecond} {
			if _, body, err := get(t, f.Server, "/"); err != nil || body != "ok" {
				t.Fatalf("%q %v", body, err)
			}
			programtest.Eventually(t, "the idle connection is closed", func() bool { return open.Load() == 0 && f.p.pool.empty() })
		}
	})
}

// A gateway keeps idle connections to a fwatchdog for IdleTimeout, and those to other
// servers for half a second. After StopReuse it keeps none.
func TestIdleLimits(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	var received, opened atomic.Int32
	p := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		opened.Add(1)
		for {
			if _, _, err := readRequest(br); err != nil {
				return
			}
			if received.Add(1) <= 4 {
				<-release
			}
			io.WriteString(c, okResponse)
		}
	}))
	p.IdleTimeout, p.MaxIdle = time.Hour, 2
	g := newGateway(t, func(req *Request) error {
		req.Watchdog = req.r.Header.Get("X-Watchdog") != ""
		return req.SendTo(p)
	})
	for range 4 {
		send(t, g.Server, getX)
	}
	programtest.Eventually(t, "four requests at once", func() bool { return received.Load() == 4 })
	close(release)
	for range 4 {
		if err := g.wait(t); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, request string
		opened        int32
	}{
		{"fwatchdog", "GET / HTTP/1.1\r\nHost: h\r\nX-Watchdog: 1\r\n\r\n", 4},
		{"another server", getX, 5},
	} {
		p.age(defaultIdleTimeout)
		if n := p.idleConns(); n != 2 {
			t.Errorf("%s: %d idle connections, want 2", c.name, n)
		}
		send(t, g.Server, c.request)
		if err := g.wait(t); err != nil {
			t.Fatal(err)
		}
		if opened.Load() != c.opened {
			t.Errorf("%s: %d connections were opened, want %d", c.name, opened.Load(), c.opened)
		}
	}
	p.StopReuse()
	send(t, g.Server, getX)
	if err := g.wait(t); err != nil || p.idleConns() != 0 {
		t.Errorf("%v, %d idle connections after StopReuse", err, p.idleConns())
	}
}

// If an upstream closes its connection after each response without announcing it, no
// request fails, with any method.
func TestUpstreamClosesAfterResponse(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		closed := make(chan struct{}, 1)
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			respondOnce(okResponse)(c, br)
			c.Close()
			closed <- struct{}{}
		})))
		for range 50 {
			res, _, err := do(t, f.Server, post(f.Server, strings.NewReader("x"), false))
			if err != nil || res.StatusCode != 200 {
				t.Fatal(status(res), err)
			}
			<-closed
		}
	})
}

// If an upstream reads a request on a reused connection and closes it, the request is not
// repeated, because it may be the reason. After a reset, it is repeated if it is idempotent,
// because a reset does not show whether the upstream has read it.
func TestRetryAfterReceived(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, c := range []struct {
			method, body string
			reset        bool
			want         int
		}{
			{"GET", "", false, 502}, {"PUT", "x", false, 502}, {"POST", "x", false, 502},
			{"GET", "", true, 200}, {"PUT", "x", true, 200}, {"DELETE", "", true, 200},
			{"POST", "x", true, 502}, {"PATCH", "", true, 502},
			{"PUT", strings.Repeat("x", maxInlineBody+1), true, 502},
		} {
			var received atomic.Int32
			f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(conn net.Conn, br *bufio.Reader) {
				first := received.Load() == 0
				for {
					if _, _, err := acceptRequest(conn, br); err != nil {
						return
					}
					if n := received.Add(1); n > 1 && first {
						if c.reset {
							conn.(*net.TCPConn).SetLinger(0)
						}
						return
					}
					io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
				}
			})))
			f.p.addIdle(t)
			if res, _, err := get(t, f.Server, "/"); err != nil || res.StatusCode != 200 {
				t.Fatal(status(res), err)
			}
			f.wait(t) // for the connection to be idle again
			f.p.age(-time.Hour)
			f.p.assumeGo()
			r, _ := http.NewRequest(c.method, f.URL, strings.NewReader(c.body))
			res, _, err := do(t, f.Server, r)
			if err != nil {
				t.Fatal(err)
			}
			want := int32(3)
			if c.want != 200 {
				want = 2
			}
			if res.StatusCode != c.want || received.Load() != want {
				t.Errorf("%s: %d after %d requests were received, want %d after %d", c.method, res.StatusCode, received.Load(), c.want, want)
			}
		}
	})
}

// closeFirst returns a script for rawUpstream. For the first connection, it calls
// beforeClose, closes the connection and sends to closed. On each later connection it
// serves one request, and counts it in served.
func closeFirst(beforeClose func(*net.TCPConn), closed chan<- struct{}) (script func(net.Conn, *bufio.Reader), served *atomic.Int32) {
	var first atomic.Bool
	served = new(atomic.Int32)
	return func(c net.Conn, br *bufio.Reader) {
		if first.CompareAndSwap(false, true) {
			beforeClose(c.(*net.TCPConn))
			c.Close()
			closed <- struct{}{}
			return
		}
		if _, _, err := acceptRequest(c, br); err == nil {
			served.Add(1)
			io.WriteString(c, okResponse)
		}
	}, served
}

// If the upstream had already closed the connection, it has certainly not received the
// request. The request is sent again on a new connection, with any method.
func TestRetryAfterNotReceived(t *testing.T) {
	t.Parallel()
	for _, n := range []int{0, 5, 20 << 10, DefaultMaxBuffered, 1 << 20} {
		parallel(t, fmt.Sprint(n), func(t *testing.T) {
			closed := make(chan struct{}, 1)
			script, served := closeFirst(func(*net.TCPConn) {}, closed)
			p := newProxy(t, rawUpstream(t, script))
			c := p.addIdle(t)
			<-closed
			programtest.Eventually(t, "the FIN to arrive", func() bool {
				poll := []unix.PollFd{{Events: unix.POLLIN | unix.POLLRDHUP}}
				_ = c.Raw.Control(func(fd uintptr) { poll[0].Fd = int32(fd); unix.Poll(poll, 0) })
				return poll[0].Revents&unix.POLLRDHUP != 0
			})
			g := newGateway(t, sendTo(p))
			res, _, err := do(t, g.Server, post(g.Server, strings.NewReader(strings.Repeat("x", n)), false))
			if end := g.wait(t); err != nil || end != nil || res.StatusCode != 200 || served.Load() != 1 {
				t.Errorf("%v %v %s, %d received", err, end, status(res), served.Load())
			}
		})
	}
}

// A reset does not prove that the request was not received: a POST is not sent
// again, an idempotent request only once.
func TestRetryAfterReset(t *testing.T) {
	t.Parallel()
	reset := func(c *net.TCPConn) {
		c.Read(make([]byte, 1)) // closing with unread data sends a reset
	}
	for _, c := range []struct {
		request string
		served  int32
	}{
		{postX, 0},
		{strings.Replace(postX, "POST", "PUT", 1), 1},
		{getX, 1},
	} {
		script, served := closeFirst(reset, make(chan struct{}, 1))
		p := newProxy(t, rawUpstream(t, script))
		p.addIdle(t)
		g := newGateway(t, sendTo(p))
		send(t, g.Server, c.request)
		if err := g.wait(t); c.served == 0 {
			wantAttempt(t, c.request, err, StageSent, ErrBadResponse)
		} else if err != nil {
			t.Errorf("%q: %v", c.request, err)
		}
		if served.Load() != c.served {
			t.Errorf("%q: received %d more times, want %d", c.request, served.Load(), c.served)
		}
	}
}

// If the second connection is refused, the error still shows whether the upstream may have
// received the request on the first connection.
func TestUpstreamGoneAtRetry(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, c := range []struct {
			method   string
			received bool
			cause    error
			stage    FailureStage
		}{
			{"GET", false, ErrUnreachable, StageNotSent},
			{"GET", true, ErrBadResponse, StageSent},
			{"DELETE", false, ErrUnreachable, StageNotSent},
			{"DELETE", true, ErrBadResponse, StageSent},
		} {
			l := programtest.Listen(t)
			f := newProxyServer(t, via, newProxy(t, "http://"+l.Addr().String()))
			f.p.addIdle(t)
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			l.Close()
			var group sync.WaitGroup
			if c.received {
				group.Go(func() {
					readRequest(bufio.NewReader(conn))
					conn.(*net.TCPConn).SetLinger(0) // otherwise there is no second attempt
					conn.Close()
				})
			} else {
				conn.Close()
			}
			if _, _, err := exchangeRaw(t, f.Server, c.method+" / HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil {
				t.Error(err)
			}
			if err := f.wait(t); via == viaSendTo {
				wantAttempt(t, c.method, err, c.stage, c.cause)
			} else if !errors.Is(err, c.cause) {
				t.Errorf("%s, received %v: %v, want %v", c.method, c.received, err, c.cause)
			}
			group.Wait()
		}
	})
}

// A server that closes idle connections after a millisecond often does so while a request
// is being sent. No POST is received twice. If a POST has no response, its error says that
// it may have been received.
//
//test:slow
func TestServerWithShortIdleTimeout(t *testing.T) {
	t.Parallel()
	var received sync.Map
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if _, twice := received.LoadOrStore(r.Header.Get("X-Id"), true); twice {
			t.Errorf("request %s was received twice", r.Header.Get("X-Id"))
		}
	}))
	s.Config.IdleTimeout, s.Config.ErrorLog = time.Millisecond, discardLog
	s.Start()
	t.Cleanup(s.Close)
	p := newProxy(t, s.URL)
	p.IdleTimeout = time.Minute
	g := newGateway(t, func(req *Request) error { req.Watchdog = true; return req.SendTo(p) })
	var reused, sent atomic.Int32
	var group sync.WaitGroup
	requests := programtest.Rounds(50, 150, 5000)
	for client := range 4 {
		group.Go(func() {
			random := rand.New(rand.NewPCG(uint64(client), 7))
			for n := range requests {
				id := fmt.Sprintf("%d-%d", client, n)
				r := post(g.Server, strings.NewReader("hello"), false)
				r.Header.Set("X-Id", id)
				if !p.pool.empty() {
					reused.Add(1)
				}
				res, body, err := do(t, g.Server, r)
				if err != nil {
					t.Error(err)
					return
				}
				if _, ok := received.Load(id); res.StatusCode == 200 && !ok {
					t.Errorf("request %s has a response and was not received", id)
				}
				if res.StatusCode != 200 {
					sent.Add(1)
					if !strings.HasPrefix(body, StageSent.String()) {
						t.Errorf("request %s: %s", id, body)
					}
				}
				time.Sleep(time.Duration(random.IntN(2000)) * time.Microsecond)
			}
		})
	}
	group.Wait()
	t.Logf("of %d requests %d found an idle connection, %d were sent without a response", 4*requests, reused.Load(), sent.Load())
}
