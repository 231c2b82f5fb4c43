package proxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/requestbody"
)

// The upstream receives the body without any change, with a Content-Length or in
// chunks, as the client has sent it.
func TestRequestBodies(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
			b, err := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%d %v %x %v %v", r.ContentLength, r.TransferEncoding, sha256.Sum256(b), r.Trailer, err)
		})
		for _, n := range []int{0, 1, maxInlineBody, maxInlineBody + 1, 3 << 20} {
			for _, chunked := range []bool{false, true} {
				for _, buffer := range []bool{false, true} {
					if buffer && via == viaSendTo {
						continue // ignores BufferBody
					}
					f.p.BufferBody = buffer
					body := bytes.Repeat([]byte("0123456789abcdef"), n/16+1)[:n]
					r := post(f.Server, bytes.NewReader(body), chunked)
					length, te, trailer := int64(n), "[]", "map[]"
					if chunked {
						r.Trailer = http.Header{"X-Sum": {"7"}}
						if !buffer {
							length, te, trailer = -1, "[chunked]", "map[X-Sum:[7]]"
						}
					}
					want := fmt.Sprintf("%d %s %x %s <nil>", length, te, sha256.Sum256(body), trailer)
					if _, got, err := do(t, f.Server, r); err != nil || got != want {
						t.Errorf("n=%d chunked=%v buffer=%v: %q %v, want %q", n, chunked, buffer, got, err, want)
					}
				}
			}
		}
	})
}

// The client receives each part of a response before the upstream writes the next one,
// for all types of responses.
func TestFlushes(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, contentType := range []string{"text/event-stream", "application/x-ndjson", ""} {
			next := make(chan struct{})
			f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
				if contentType != "" {
					w.Header().Set("Content-Type", contentType)
					w.Header().Set("Content-Length", "15")
				}
				rc := http.NewResponseController(w)
				rc.Flush()
				for range 3 {
					<-next
					io.WriteString(w, "data\n")
					rc.Flush()
				}
			})
			res, err := f.Client().Get(f.URL)
			if err != nil {
				t.Fatal(err)
			}
			buf := make([]byte, 5)
			for range 3 {
				next <- struct{}{}
				if _, err := io.ReadFull(res.Body, buf); err != nil || string(buf) != "data\n" {
					t.Fatalf("%q %v", buf, err)
				}
			}
			if n, err := res.Body.Read(buf); n != 0 || err != io.EOF {
				t.Errorf("%d %v", n, err)
			}
			res.Body.Close()
		}
	})
}

// An upstream may respond while it reads.
func TestFullDuplex(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			r, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			io.WriteString(c, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
			io.Copy(c, r.Body)
		})))
		pr, pw := io.Pipe()
		res, err := f.Client().Do(post(f.Server, pr, false))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		buf := make([]byte, 4)
		for i := range 20 {
			msg := fmt.Sprintf("%04d", i)
			io.WriteString(pw, msg)
			if _, err := io.ReadFull(res.Body, buf); err != nil || string(buf) != msg {
				t.Fatalf("%d: %q %v", i, buf, err)
			}
		}
		pw.Close()
		if rest, err := io.ReadAll(res.Body); err != nil || len(rest) > 0 {
			t.Errorf("%q %v", rest, err)
		}
	})
}

// If an upstream responds immediately to a long upload, the client gets the response,
// the upload ends, and the client's connection is closed.
//
//test:slow
func TestEarlyResponse(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, header := range []string{"", "Connection: close\r\n"} {
			for _, framing := range []string{"Content-Length: 1000000000", "Transfer-Encoding: chunked"} {
				parallel(t, header+framing, func(t *testing.T) {
					release := make(chan struct{})
					f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
						if _, err := http.ReadRequest(br); err != nil {
							return
						}
						io.WriteString(c, "HTTP/1.1 403 Forbidden\r\n"+header+"Content-Length: 2\r\n\r\nno")
						if header == "" {
							<-release
						}
					})))
					defer close(release)
					c := send(t, f.Server, "POST / HTTP/1.1\r\nHost: h\r\n"+framing+"\r\n\r\n3\r\nabc\r\n")
					br := bufio.NewReader(c)
					res, body, err := readResponse(br, "POST")
					if err != nil || res.StatusCode != 403 || body != "no" || !res.Close {
						t.Errorf("%v %q %v", status(res), body, err)
					}
					if err := f.wait(t); err != nil {
						t.Error(err)
					}
					// The rest of the upload must not be parsed as a request.
					io.WriteString(c, "GET /smuggled HTTP/1.1\r\nHost: h\r\n\r\n")
					if rest, _ := io.ReadAll(br); len(rest) > 0 {
						t.Errorf("the client also got %q", rest)
					}
				})
			}
		}
	})
}

// An incomplete upload never looks complete to the upstream, which may not even be contacted.
func TestIncompleteUpload(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			if r, body, err := readRequest(br); err == nil {
				t.Errorf("%s with %q looked complete", r.Method, body)
			}
		})))
		for _, request := range []string{
			"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\nabc",
			"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n",
			"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\nzz\r\n",
			"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX: a\x00b\r\n\r\n",
		} {
			c := send(t, f.Server, request)
			c.(*net.TCPConn).CloseWrite()
			var body *requestbody.Error
			if err := f.wait(t); !errors.As(err, &body) && !errors.Is(err, context.Canceled) {
				t.Errorf("%q: %v", request, err)
			}
			c.Close()
		}
	})
}

// A short body is read before the upstream is contacted.
func TestIncompleteShortBody(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(net.Conn, *bufio.Reader) { t.Error("the upstream was contacted") })))
		send(t, f.Server, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\nabc").Close()
		if err := f.wait(t); err == nil {
			t.Error("an incomplete short body was accepted")
		}
	})
}

func TestMaxBody(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		var complete atomic.Int32
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
			if _, err := io.Copy(io.Discard, r.Body); err == nil {
				complete.Add(1)
			}
		})
		f.p.MaxBody = 200 << 10
		for _, buffer := range []bool{false, true} {
			f.p.BufferBody = buffer
			for _, chunked := range []bool{false, true} {
				for n, want := range map[int]int{200 << 10: 200, 200<<10 + 1: 413} {
					complete.Store(0)
					res, _, err := do(t, f.Server, post(f.Server, strings.NewReader(strings.Repeat("x", n)), chunked))
					if err != nil {
						t.Fatal(err)
					}
					if res.StatusCode != want || complete.Load() != int32(200/want) {
						t.Errorf("buffer=%v chunked=%v n=%d: %d, the upstream got %d complete bodies", buffer, chunked, n, res.StatusCode, complete.Load())
					}
				}
			}
		}
	})
}

// A client that expects 100 Continue gets it when the upstream asks for the body, or
// after continueTimeout.
func TestExpectContinue(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for _, n := range []int{5, maxInlineBody + 5} {
			body := strings.Repeat("x", n)
			for _, c := range []struct {
				name, first string // what the upstream sends before the body
				status      int
				asked       bool // the client gets 100 Continue
			}{
				{"asks", "HTTP/1.1 100 Continue\r\n\r\n", 200, true},
				{"silent", "", 200, true},
				{"417", "HTTP/1.1 417 No\r\nContent-Length: 0\r\n\r\n", 417, false},
			} {
				parallel(t, fmt.Sprintf("%s, %d bytes", c.name, n), func(t *testing.T) {
					f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(conn net.Conn, br *bufio.Reader) {
						r, err := http.ReadRequest(br)
						if err != nil || !strings.EqualFold(r.Header.Get("Expect"), "100-continue") {
							return
						}
						io.WriteString(conn, c.first)
						if !c.asked {
							return
						}
						if b, _ := io.ReadAll(r.Body); string(b) == body {
							io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
						}
					})))
					f.p.assumeGo()
					conn := send(t, f.Server, fmt.Sprintf("POST / HTTP/1.1\r\nHost: h\r\nExpect: 100-Continue\r\nContent-Length: %d\r\n\r\n", n))
					br := bufio.NewReader(conn)
					res, err := http.ReadResponse(br, nil)
					if err != nil {
						t.Fatal(err)
					}
					if c.asked != (res.StatusCode == 100) {
						t.Errorf("the client got %s first", res.Status)
					}
					if c.asked {
						io.WriteString(conn, body)
						if res, _, err = readResponse(br, "POST"); err != nil {
							t.Fatal(err)
						}
					}
					if res.StatusCode != c.status {
						t.Error(res.Status)
					}
					if err := f.wait(t); err != nil {
						t.Error(err)
					}
					if reused := !f.p.pool.empty(); reused != c.asked {
						t.Errorf("the connection can be reused: %v, but the upstream still expects a body: %v", reused, !c.asked)
					}
				})
			}
		}
	})
}

// TestConstantMemory sends long bodies in both directions. It counts all allocations of
// the process and therefore does not run in parallel.
func TestConstantMemory(t *testing.T) {
	const size = 16 << 20
	for _, via := range []entryPoint{viaServe, viaSendTo} {
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
			n, err := io.Copy(io.Discard, r.Body)
			if err != nil || n != size {
				panic(http.ErrAbortHandler)
			}
			if r.ContentLength > 0 {
				w.Header().Set("Content-Length", fmt.Sprint(size))
			}
			io.CopyN(w, zeros{}, size)
		})
		for _, chunked := range []bool{false, true} {
			r := post(f.Server, io.LimitReader(zeros{}, size), chunked)
			if !chunked {
				r.ContentLength = size
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			res, err := f.Client().Do(r)
			if err != nil {
				t.Fatal(err)
			}
			n, err := io.Copy(io.Discard, res.Body)
			res.Body.Close()
			runtime.ReadMemStats(&after)
			if err != nil || n != size {
				t.Fatalf("%s, chunked=%v: %d bytes, %v", via, chunked, n, err)
			}
			if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/8 {
				t.Errorf("%s, chunked=%v: %d KiB were allocated for bodies of %d KiB", via, chunked, allocated>>10, size>>10)
			}
		}
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

// The read deadline that ends an unwanted upload must not affect the next request
// on the connection of a client whose upload was complete.
func TestClientConnectionAfterUpload(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) })
		var c net.Conn
		var br *bufio.Reader
		request := postN(1 << 20)
		for i := range 5 {
			if c == nil {
				c = send(t, f.Server, "")
				br = bufio.NewReader(c)
			}
			errs := make(chan error, 1)
			go func() {
				_, err := io.WriteString(c, request)
				errs <- err
			}()
			res, got, err := readResponse(br, "POST")
			if err != nil || got != strings.Repeat("x", 1<<20) {
				t.Fatalf("%d: %d bytes, %v", i, len(got), err)
			}
			if err := <-errs; err != nil {
				t.Fatal(err)
			}
			if res.Close { // the response began before the end of the upload
				c = nil
			}
		}
	})
}

// lateBody returns an error like net/http's body after ReadTimeout: the context of the
// request is canceled before Read returns.
type lateBody struct {
	cancel   context.CancelFunc
	canceled chan struct{}
}

func (b *lateBody) Read([]byte) (int, error) {
	b.cancel()
	select {
	case <-b.canceled:
	case <-time.After(10 * time.Millisecond): // lets the exchange end first
	}
	return 0, os.ErrDeadlineExceeded
}

func (b *lateBody) Close() error { return nil }

// deadlineWriter closes canceled when the read deadline is set that ends an
// upload.
type deadlineWriter struct {
	http.ResponseWriter
	canceled chan struct{}
}

func (w *deadlineWriter) SetReadDeadline(time.Time) error {
	close(w.canceled)
	return nil
}

// A body that arrives too late results in a 408, although the context was canceled as if
// the client had disconnected.
func TestLateBody(t *testing.T) {
	t.Parallel()
	p := newProxy(t, rawUpstream(t, func(_ net.Conn, br *bufio.Reader) { readRequest(br) }))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	canceled := make(chan struct{})
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", &lateBody{cancel, canceled})
	r.ContentLength = 1 << 20
	err := p.Serve(&deadlineWriter{httptest.NewRecorder(), canceled}, r, time.Time{}, time.Time{})
	if statusOf(err) != http.StatusRequestTimeout {
		t.Errorf("%v, want an error of the body", err)
	}
}

// A client that waits for the response before it sends the rest of its body gets the
// response at once.
func TestEarlyResponseIsNotDelayed(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			if _, err := http.ReadRequest(br); err == nil {
				io.WriteString(c, "HTTP/1.1 100 Continue\r\n\r\n"+okResponse)
			}
		})))
		shortest := time.Hour
		for i := 0; i < 50 && shortest >= lingerTimeout; i++ { // the fault delays every response
			start := time.Now()
			c := send(t, f.Server, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\nx")
			if _, body, err := readResponse(bufio.NewReader(c), "POST"); err != nil || body != "ok" {
				t.Fatal(body, err)
			}
			shortest = min(shortest, time.Since(start))
		}
		if shortest >= lingerTimeout {
			t.Errorf("each response took at least %v", shortest)
		}
	})
}
