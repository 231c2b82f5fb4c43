package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestStages(t *testing.T) {
	t.Parallel()
	sends := func(response string) string { return rawUpstream(t, respondOnce(response)) }
	for _, c := range []struct {
		name, upstream string
		stage          FailureStage
		cause          error
		final          bool
	}{
		{"refuses connections", unusedURL(t), StageNotSent, ErrUnreachable, false},
		{"closed after reading", sends(""), StageSent, ErrBadResponse, false},
		{"half a head", sends("HTTP/1.1 200 OK\r\nContent-"), StageSent, ErrBadResponse, false},
		{"an interim response only", sends("HTTP/1.1 100 Continue\r\n\r\n"), StageSent, ErrBadResponse, false},
		{"not HTTP", sends("SSH-2.0-x\r\n\r\n"), StageSent, ErrBadResponse, true},
		{"ambiguous", sends("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nok"), StageSent, ErrBadResponse, true},
		{"interrupted in the body", sends("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nok"), StageResponding, ErrBadResponse, false},
		{"interrupted after the head", sends("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"), StageResponding, ErrBadResponse, false},
		{"interrupted in a chunk", sends("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nok"), StageResponding, ErrBadResponse, false},
	} {
		g := newGateway(t, sendTo(newProxy(t, c.upstream)))
		for _, request := range []string{getX, postX} {
			res, _, err := exchangeRaw(t, g.Server, request)
			attempt := wantAttempt(t, c.name, g.wait(t), c.stage, c.cause)
			if attempt.Final != c.final || attempt.IsLocalResourceExhaustion() || attempt.Response != nil {
				t.Errorf("%s: %+v", c.name, attempt)
			}
			if (c.stage == StageResponding) == (err == nil) {
				t.Errorf("%s: the client got %v, %v", c.name, status(res), err)
			}
		}
	}
}

func TestNoLocalResources(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]bool{syscall.EMFILE: true, syscall.EADDRNOTAVAIL: true, syscall.ECONNREFUSED: false} {
		e := &AttemptError{Stage: StageNotSent, Err: fmt.Errorf("%w: %w", ErrUnreachable, &net.OpError{Op: "dial", Err: cause})}
		if got := e.IsLocalResourceExhaustion(); got != want {
			t.Errorf("%v: %v, want %v", e, got, want)
		}
	}
}

// HeaderTimeout applies until the head has arrived, not to the body.
func TestHeaderTimeout(t *testing.T) {
	t.Parallel()
	for _, length := range []int{5, 2 * smallWriteSize} {
		parallel(t, fmt.Sprint(length), func(t *testing.T) {
			release := make(chan struct{})
			silent := newProxy(t, rawUpstream(t, func(_ net.Conn, br *bufio.Reader) { readRequest(br); <-release }))
			defer close(release)
			var timeout atomic.Int64
			slow := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
				readRequest(br)
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\no")
				// The timeout began before the request was sent, so the rest always comes after it.
				time.Sleep(time.Duration(timeout.Load()) + 50*time.Millisecond)
				io.WriteString(c, "k")
			}))
			g := newGateway(t, func(req *Request) (err error) {
				var attempt *AttemptError
				programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
					req.HeaderTimeout = d
					err = req.SendTo(silent)
					return !errors.As(err, &attempt) || attempt.Stage != StageNotSent
				})
				wantAttempt(t, "silent", err, StageSent, context.DeadlineExceeded)
				programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
					req.HeaderTimeout = d
					timeout.Store(int64(d))
					err = req.SendTo(slow)
					return !errors.As(err, &attempt) || attempt.Stage == StageResponding
				})
				return err
			})
			res, body, err := exchangeRaw(t, g.Server, postN(length))
			if end := g.wait(t); err != nil || end != nil || res.StatusCode != 200 || body != "ok" {
				t.Errorf("%v %q %v %v", status(res), body, err, end)
			}
		})
	}
}

// Errors that are caused by the client or by the settings of the caller.
func TestClientFailed(t *testing.T) {
	t.Parallel()
	errFull := errors.New("buffer full")
	for _, c := range []struct {
		name, request string
		set           func(*Request) error
		disconnect    bool
		cause         error
		status        int
	}{
		{"announced too long", postX, func(req *Request) error { req.MaxBody = 4; return nil }, false, requestbody.ErrTooLarge, 413},
		{"chunks too long", "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
			func(req *Request) error { req.MaxBody = 4; return nil }, false, requestbody.ErrTooLarge, 413},
		{"invalid chunk", "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", nil, false, nil, 400},
		{"too slow", "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nhel",
			func(req *Request) error { return req.BufferBody(time.Now().Add(100 * time.Millisecond)) }, false, nil, 408},
		{"buffer full", postX, func(req *Request) error { req.OnBuffer = func(int) error { return errFull }; return nil }, false, errFull, 0},
		{"client disconnects during the body", "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 500000\r\n\r\nhel", nil, true, nil, 0},
		{"CONNECT", "CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\n\r\n", nil, false, nil, 400},
		{"invalid path", getX, func(req *Request) error { req.Path = "/a b"; return nil }, false, nil, 400},
		{"invalid header", getX, func(req *Request) error { req.Header.Set("X", "a\r\nb"); return nil }, false, nil, 400},
	} {
		parallel(t, c.name, func(t *testing.T) {
			p := newProxy(t, rawUpstream(t, func(conn net.Conn, br *bufio.Reader) {
				r, err := http.ReadRequest(br)
				if err != nil {
					return
				}
				io.WriteString(conn, "HTTP/1.1 100 Continue\r\n\r\n")
				if _, err := io.Copy(io.Discard, r.Body); err == nil {
					t.Error("the upstream got a whole request")
				}
			}))
			g := newGateway(t, func(req *Request) error {
				if c.set != nil {
					if err := c.set(req); err != nil {
						return err
					}
				}
				return req.SendTo(p)
			})
			conn := send(t, g.Server, c.request)
			if c.disconnect {
				conn.Close()
			}
			err := g.wait(t)
			wantAttempt(t, c.name, err, StageClientFailed, c.cause)
			var request *requestbody.Error
			if c.status > 0 && (!errors.As(err, &request) || request.Status != c.status) {
				t.Errorf("%v, want status %d", err, c.status)
			}
		})
	}
}

// When a client disconnects, the stage depends on whether a response had begun.
func TestStageWhenClientDisconnects(t *testing.T) {
	t.Parallel()
	start := make(chan string)
	p := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		readRequest(br)
		io.WriteString(c, <-start)
		br.ReadByte() // until the proxy closes the connection
	}))
	g := newGateway(t, sendTo(p))
	conn := send(t, g.Server, postX)
	start <- ""
	conn.Close()
	wantAttempt(t, "before the response", g.wait(t), StageClientFailed, context.Canceled)

	conn = send(t, g.Server, postX)
	start <- "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n"
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	wantAttempt(t, "during the response", g.wait(t), StageResponding, context.Canceled)
}

// rejection is the response of a fwatchdog whose queue is full.
const rejection = "HTTP/1.1 503 Service Unavailable\r\nX-Watchdog-Reject: queue\r\nX-Openfaas-Internal: of-watchdog\r\n" +
	"Retry-After: 7\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n\r\nfull\n"

// respondLikeWatchdog responds like a fwatchdog, which asks for the body after
// Expect: 100-continue only if it admits the request. With an empty response it closes
// the connection.
func respondLikeWatchdog(response string, admit bool) func(net.Conn, *bufio.Reader) {
	return func(c net.Conn, br *bufio.Reader) {
		for {
			r, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			expects := r.Header.Get("Expect") != ""
			if expects && admit {
				io.WriteString(c, "HTTP/1.1 100 Continue\r\n\r\n")
			}
			if !expects || admit {
				if _, err := io.Copy(io.Discard, r.Body); err != nil {
					return
				}
			}
			if _, err := io.WriteString(c, response); err != nil || response == "" || expects && !admit {
				return
			}
		}
	}
}

func notRejected(_ int, h ResponseHeader) bool { return h.Get("X-Watchdog-Reject") == "" }

func TestRejected(t *testing.T) {
	t.Parallel()
	full, free := newProxy(t, rawUpstream(t, respondLikeWatchdog(rejection, false))), newProxy(t, rawUpstream(t, respondLikeWatchdog(okResponse, true)))
	full.IdleTimeout = time.Hour
	g := newGateway(t, func(req *Request) error {
		req.AcceptResponse, req.Watchdog = notRejected, true
		for range 3 {
			attempt := wantAttempt(t, "full", req.SendTo(full), StageRejected, nil)
			resp := attempt.Response
			if resp.Status != 503 || resp.Header().Get("Retry-After") != "7" || resp.Header().Get("X-Watchdog-Reject") != "queue" || string(resp.Body) != "full\n" || attempt.Final {
				t.Errorf("%+v", resp)
			}
			if len(req.w.Header()) > 0 {
				t.Errorf("the client would get %v", req.w.Header())
			}
		}
		if req.r.Header.Get("Give-Up") != "" {
			req.ModifyResponse = func(status int, h http.Header) { h.Set("X-Modified", fmt.Sprint(status)) }
			req.WriteResponse(wantAttempt(t, "full", req.SendTo(full), StageRejected, nil).Response)
			return nil
		}
		return req.SendTo(free)
	})
	for _, n := range []int{0, 5, 20 << 10} {
		for _, chunked := range []bool{true, false} {
			res, body, err := do(t, g.Server, post(g.Server, bytes.NewReader(make([]byte, n)), chunked))
			if end := g.wait(t); err != nil || end != nil || res.StatusCode != 200 || body != "ok" {
				t.Errorf("%d bytes: %v %v %s %q", n, err, end, status(res), body)
			}
		}
	}
	if full.pool.empty() {
		t.Error("the connection of a rejected request is not reused")
	}
	r, _ := http.NewRequest("GET", g.URL, nil)
	r.Header.Set("Give-Up", "1")
	res, body, err := do(t, g.Server, r)
	if err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != 503 || body != "full\n" || res.Header.Get("X-Modified") != "503" ||
		res.Header.Get("Retry-After") != "7" || res.Header.Get("X-Watchdog-Reject") != "queue" || res.Header.Get("Content-Type") != "text/plain" {
		t.Errorf("the client got %s %v %q", res.Status, res.Header, body)
	}
}

// The time and memory for reading a rejected response are limited.
func TestLongRejectedResponse(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]func(net.Conn, *bufio.Reader){
		"long": respond("HTTP/1.1 503 No\r\nX-Watchdog-Reject: queue\r\nContent-Length: 100000\r\n\r\n" + strings.Repeat("x", 100000)),
		"endless": func(c net.Conn, br *bufio.Reader) {
			readRequest(br)
			io.WriteString(c, "HTTP/1.1 503 No\r\nX-Watchdog-Reject: queue\r\n\r\nx")
			br.ReadByte()
		},
	} {
		parallel(t, name, func(t *testing.T) {
			p := newProxy(t, rawUpstream(t, script))
			g := newGateway(t, func(req *Request) error {
				req.AcceptResponse, req.Watchdog = notRejected, true
				return req.SendTo(p)
			})
			send(t, g.Server, getX)
			if resp := wantAttempt(t, name, g.wait(t), StageRejected, nil).Response; len(resp.Body) == 0 || len(resp.Body) > maxRejectedBody {
				t.Errorf("a body of %d bytes", len(resp.Body))
			}
			if !p.pool.empty() {
				t.Error("the connection is reused")
			}
		})
	}
}

// The headers that only a fwatchdog may set are removed from responses of other upstreams.
func TestWatchdogHeaders(t *testing.T) {
	t.Parallel()
	p := newProxy(t, rawUpstream(t, respond(rejection)))
	for _, watchdog := range []bool{false, true} {
		judged := ""
		g := newGateway(t, func(req *Request) error {
			req.Watchdog = watchdog
			req.AcceptResponse = func(_ int, h ResponseHeader) bool {
				judged = h.Get("X-Watchdog-Reject") + h.Get("X-Openfaas-Internal")
				return true
			}
			req.ModifyResponse = func(_ int, h http.Header) { h.Set("X-Call-Id", "7"); h.Del("Retry-After") }
			return req.SendTo(p)
		})
		res, _, err := exchangeRaw(t, g.Server, getX)
		if err != nil {
			t.Fatal(err)
		}
		g.wait(t)
		got := res.Header.Get("X-Watchdog-Reject") + res.Header.Get("X-Openfaas-Internal")
		want := ""
		if watchdog {
			want = "queueof-watchdog"
		}
		if got != want || judged != want {
			t.Errorf("watchdog=%v: AcceptResponse saw %q, the client got %q, want %q", watchdog, judged, got, want)
		}
		if res.Header.Get("X-Call-Id") != "7" || res.Header.Get("Retry-After") != "" {
			t.Errorf("ModifyResponse had no effect: %v", res.Header)
		}
	}
}

func TestPathAndHeader(t *testing.T) {
	t.Parallel()
	got := make(chan *http.Request, 1)
	p := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		if r, _, err := readRequest(br); err == nil {
			got <- r
			io.WriteString(c, okResponse)
		}
	}))
	g := newGateway(t, func(req *Request) error {
		req.Path = "/x%2Fy?z=1&;"
		req.Header = HeaderOverrides{{"X-Forwarded-For", "1.2.3.4"}, {"X-Removed", ""}, {"X-Two", "a"}, {"Content-Length", "9"},
			{"Transfer-Encoding", "chunked"}, {"Host", "evil"}, {"Expect", "100-continue"}}
		req.Header.Set("X-Two", "b")
		return req.SendTo(p)
	})
	send(t, g.Server, "POST /function/f/x HTTP/1.1\r\nHost: h\r\nConnection: X-Forwarded-For\r\nX-Forwarded-For: 6.6.6.6\r\nX-Removed: 1\r\nX-Other: 2\r\nContent-Length: 5\r\n\r\nhello")
	if err := g.wait(t); err != nil {
		t.Fatal(err)
	}
	r := <-got
	want := http.Header{"X-Forwarded-For": {"1.2.3.4"}, "X-Two": {"b"}, "X-Other": {"2"}, "Content-Length": {"5"}, "Connection": {"close"}}
	if r.RequestURI != "/x%2Fy?z=1&;" || r.Host != "h" || fmt.Sprint(r.Header) != fmt.Sprint(want) {
		t.Errorf("%s %s %v, want %v", r.RequestURI, r.Host, r.Header, want)
	}
}
