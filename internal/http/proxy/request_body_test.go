package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// If an upstream closes the connection after it has received the body, the next upstream
// receives the same body, unless it is longer than the buffer.
func TestBodyIsSentAgain(t *testing.T) {
	t.Parallel()
	for _, n := range []int{0, 1, 5, firstReadSize, firstReadSize + 1, DefaultMaxBuffered, DefaultMaxBuffered + 1, 1 << 20} {
		for _, chunked := range []bool{false, true} {
			for _, watchdog := range []bool{false, true} {
				testBodyIsSentAgain(t, n, chunked, watchdog)
			}
		}
	}
}

func testBodyIsSentAgain(t *testing.T, n int, chunked, watchdog bool) {
	name := fmt.Sprintf("%d bytes, chunked=%v, watchdog=%v", n, chunked, watchdog)
	want := bytes.Repeat([]byte("0123456789abcde\n"), n/16+1)[:n]
	var got []byte
	var trailer string
	first := newProxy(t, rawUpstream(t, respondLikeWatchdog("", true)))
	second := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		r, body, err := acceptRequest(c, br)
		if err == nil {
			got, trailer = body, r.Trailer.Get("X-Sum")
			io.WriteString(c, okResponse)
		}
	}))
	buffered := 0
	g := newGateway(t, func(req *Request) error {
		req.Watchdog = watchdog
		req.OnBuffer = func(n int) error { buffered += n; return nil }
		attempt := wantAttempt(t, name, req.SendTo(first), StageSent, ErrBadResponse)
		if attempt.Final != (n > DefaultMaxBuffered) {
			t.Errorf("%s: final=%v", name, attempt.Final)
		}
		if most := max(2*min(n, DefaultMaxBuffered), 64<<10); buffered > most || !attempt.Final && buffered < n {
			t.Errorf("%s: %d bytes were reported to OnBuffer", name, buffered)
		}
		if attempt.Final {
			wantAttempt(t, name, req.SendTo(second), StageClientFailed, errBodyNotBuffered)
			return attempt
		}
		return req.SendTo(second)
	})
	r := post(g.Server, bytes.NewReader(want), chunked)
	if chunked {
		r.Trailer = http.Header{"X-Sum": {"7"}}
	}
	res, _, err := do(t, g.Server, r)
	end := g.wait(t)
	if n <= DefaultMaxBuffered && (err != nil || end != nil || res.StatusCode != 200 || !bytes.Equal(got, want) || chunked != (trailer == "7")) {
		t.Errorf("%s: %v, %v, %s; %d bytes were received, trailer %q", name, err, end, status(res), len(got), trailer)
	}
	g.Close() // waits for Request.Close
	if buffered != 0 {
		t.Errorf("%s: %d bytes are still reported to OnBuffer", name, buffered)
	}
}

// Before a fwatchdog admits a request with a long body, the body is not read from the
// client, so that it can still be sent to another fwatchdog.
//
//test:slow
func TestLongBodyWaitsForAdmission(t *testing.T) {
	t.Parallel()
	const n = 8 << 20
	for _, chunked := range []bool{false, true} {
		parallel(t, fmt.Sprintf("chunked=%v", chunked), func(t *testing.T) {
			var received atomic.Int64
			full := newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
				if _, err := http.ReadRequest(br); err != nil {
					return
				}
				outlastContinueTimeout(t)
				received.Add(int64(br.Buffered()))
				io.WriteString(c, rejection)
			}))
			free := newProxy(t, rawUpstream(t, respondLikeWatchdog(okResponse, true)))
			buffered := 0
			g := newGateway(t, func(req *Request) error {
				req.AcceptResponse, req.Watchdog = notRejected, true
				req.OnBuffer = func(n int) error { buffered += n; return nil }
				wantAttempt(t, "full", req.SendTo(full), StageRejected, nil)
				if buffered != 0 || received.Load() != 0 {
					t.Errorf("%d bytes buffered, %d received", buffered, received.Load())
				}
				return req.SendTo(free)
			})
			r := post(g.Server, io.LimitReader(zeros{}, n), chunked)
			if !chunked {
				r.ContentLength = n
			}
			res, _, err := do(t, g.Server, r)
			if end := g.wait(t); err != nil || end != nil || res.StatusCode != 200 {
				t.Errorf("%v %v %s", err, end, status(res))
			}
		})
	}
}

// Servers that do not support Expect: 100-continue get the body anyway.
func TestServersWithoutExpectContinue(t *testing.T) {
	t.Parallel()
	const n = DefaultMaxBuffered + 1
	for name, script := range map[string]func(net.Conn, *bufio.Reader){
		"silent": respondOnce(okResponse),
		"417": func(c net.Conn, br *bufio.Reader) {
			for {
				r, err := http.ReadRequest(br)
				if err != nil {
					return
				}
				if r.Header.Get("Expect") != "" {
					io.WriteString(c, "HTTP/1.1 417 Expectation Failed\r\nContent-Length: 0\r\n\r\n")
					continue
				}
				if b, err := io.ReadAll(r.Body); err == nil && len(b) == n {
					io.WriteString(c, okResponse)
				}
			}
		},
	} {
		parallel(t, name, func(t *testing.T) {
			g := newGateway(t, sendTo(newProxy(t, rawUpstream(t, script))))
			res, _, err := do(t, g.Server, post(g.Server, strings.NewReader(strings.Repeat("x", n)), false))
			if end := g.wait(t); err != nil || end != nil || res.StatusCode != 200 {
				t.Errorf("%v %v %s", err, end, status(res))
			}
		})
	}
}

// The client gets a response immediately although it has not sent its complete body: the
// response of an upstream that does not read the body, or the caller's own response.
//
//test:slow
func TestResponseBeforeBody(t *testing.T) {
	t.Parallel()
	for _, n := range []int{DefaultMaxBuffered + 1, 8 << 20} {
		for _, own := range []bool{false, true} {
			parallel(t, fmt.Sprintf("%d bytes, own=%v", n, own), func(t *testing.T) {
				p := newProxy(t, rawUpstream(t, respondLikeWatchdog("HTTP/1.1 502 No\r\nContent-Length: 3\r\n\r\nno\n", false)))
				g := newGateway(t, func(req *Request) error {
					if err := req.BufferBody(time.Time{}); err != nil {
						return err
					}
					if own {
						return errors.New("no")
					}
					req.Watchdog = true
					return req.SendTo(p)
				})
				conn := send(t, g.Server, fmt.Sprintf("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\nabc", n))
				br := bufio.NewReader(conn)
				res, body, err := readResponse(br, "POST")
				if err != nil || res.StatusCode != 502 || body != "no\n" || n > 1<<20 && !res.Close {
					t.Errorf("%v %q %v", status(res), body, err)
				}
				if _, err := br.ReadByte(); err != io.EOF {
					t.Errorf("the client's connection was not closed: %v", err)
				}
				if err := g.wait(t); (err != nil) != own {
					t.Error(err)
				}
				if !p.pool.empty() {
					t.Error("a connection is reused whose upstream still expects a body")
				}
			})
		}
	}
}

func TestBufferIsReleasedAtResponse(t *testing.T) {
	t.Parallel()
	var buffered atomic.Int64
	atHead := make(chan int64, 1)
	p := newProxy(t, rawUpstream(t, respondLikeWatchdog(okResponse, true)))
	g := newGateway(t, func(req *Request) error {
		req.OnBuffer = func(n int) error { buffered.Add(int64(n)); return nil }
		req.ModifyResponse = func(int, http.Header) { atHead <- buffered.Load() }
		if err := req.BufferBody(time.Time{}); err != nil || buffered.Load() != 5 {
			t.Errorf("%v, %d bytes buffered, want 5", err, buffered.Load())
		}
		return req.SendTo(p)
	})
	send(t, g.Server, postX)
	if err := g.wait(t); err != nil {
		t.Fatal(err)
	}
	if n := <-atHead; n != 0 {
		t.Errorf("%d bytes were buffered when the response arrived", n)
	}
}

// If OnBuffer returns an error, an upload continues, but the body cannot be sent again.
func TestUploadWithoutBuffer(t *testing.T) {
	t.Parallel()
	breaks, works := newProxy(t, rawUpstream(t, respondLikeWatchdog("", true))), newProxy(t, rawUpstream(t, respondLikeWatchdog(okResponse, true)))
	upstream := breaks
	g := newGateway(t, func(req *Request) error {
		req.OnBuffer = func(n int) error {
			if n > 0 {
				return errors.New("buffer full")
			}
			return nil
		}
		return req.SendTo(upstream)
	})
	const chunked = "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"
	send(t, g.Server, chunked)
	if attempt := wantAttempt(t, "breaks", g.wait(t), StageSent, nil); !attempt.Final {
		t.Error("the request could be sent again without its body")
	}
	upstream = works
	send(t, g.Server, chunked)
	if err := g.wait(t); err != nil {
		t.Error(err)
	}
}

// It is detected that a client disconnects while its request waits, with any kind of
// body, complete or not.
func TestClientDisconnectsWhileWaiting(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]string{
		"no body":          getX,
		"5 bytes":          postX,
		"full buffer":      postN(DefaultMaxBuffered),
		"long, in part":    "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\nabc",
		"expects continue": "POST / HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n",
		"chunked":          "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
		"chunked, in part": "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
	} {
		parallel(t, name, func(t *testing.T) {
			waiting := make(chan struct{})
			g := newGateway(t, func(req *Request) error {
				if err := req.BufferBody(time.Time{}); err != nil {
					return err
				}
				close(waiting)
				select {
				case <-req.r.Context().Done():
					return nil
				case <-time.After(maxWait):
					return errors.New("not noticed")
				}
			})
			conn := send(t, g.Server, request)
			receive(t, waiting)
			conn.Close()
			if err := g.wait(t); err != nil {
				t.Error(err)
			}
		})
	}
}

// slowBody delays each read for longer than the deadline that clientWatchDelay causes.
type slowBody struct{ io.ReadCloser }

func (b slowBody) Read(p []byte) (int, error) {
	time.Sleep(3 * clientWatchDelay)
	return b.ReadCloser.Read(p)
}

// The body arrives so late that a deadline from the start of the request would have passed.
func TestBodyAfterWatchDelay(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, respond(okResponse))))
		f.prepare = func(r *http.Request) *http.Request {
			r.Body = slowBody{r.Body}
			return r
		}
		for range 2 {
			if res, _, err := exchangeRaw(t, f.Server, postX); err != nil || res.StatusCode != http.StatusOK {
				t.Errorf("%s %v", status(res), err)
			}
		}
	})
}

// TestMemoryOfWaitingRequest measures the heap for requests with a small body, without
// the goroutines and the memory of net/http. It does not run in parallel.
func TestMemoryOfWaitingRequest(t *testing.T) {
	const n, limit = 8000, 1 << 10
	if programtest.Race {
		t.Skip("the race detector changes memory use")
	}
	w := struct{ http.ResponseWriter }{}
	waiting := make([]*Request, n)
	requests := make([]*http.Request, n)
	for i := range requests {
		requests[i], _ = http.NewRequest("POST", "/x", strings.NewReader("hello"))
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	for i, r := range requests {
		waiting[i] = NewRequest(w, r)
		if err := waiting[i].BufferBody(time.Time{}); err != nil {
			t.Fatal(err)
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if cost := int64(after.HeapAlloc-before.HeapAlloc) / n; cost > limit {
		t.Errorf("%d bytes of heap for each waiting request, want at most %d", cost, limit)
	}
	runtime.KeepAlive(waiting)
	runtime.KeepAlive(requests)
}

// The time that an upstream has to ask for the body is no limit for a response that it has begun instead.
func TestResponseBeforeContinueHasNoTimeLimit(t *testing.T) {
	t.Parallel()
	g := newGateway(t, sendTo(newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		if r, err := http.ReadRequest(br); err == nil {
			io.WriteString(c, strings.TrimSuffix(okResponse, "ok"))
			io.Copy(io.Discard, r.Body)
			outlastContinueTimeout(t)
			io.WriteString(c, "ok")
		}
	}))))
	if res, body, err := exchangeRaw(t, g.Server, postN(DefaultMaxBuffered+1)); err != nil || body != "ok" {
		t.Errorf("%s %q %v", status(res), body, err)
	}
}
