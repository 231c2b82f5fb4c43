package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestParseResponse(t *testing.T) {
	const head = "HTTP/1.1 200 OK\r\n"
	for _, c := range []struct {
		name, bytes string
		want        response
		err         error
	}{
		{"Content-Length", head + "content-length: 3\r\n\r\nabc", response{200, 41, false}, nil},
		{"followed by another response", head + "Content-Length: 0\r\n\r\nHTTP/1.1 2", response{200, 38, false}, nil},
		{"no body", "HTTP/1.1 204 No Content\r\n\r\n", response{204, 27, false}, nil},
		{"Connection: close", head + "Connection: close\r\nContent-Length: 0\r\n\r\n", response{200, 57, true}, nil},
		{"chunks", head + "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n", response{200, 60, false}, nil},
		{"incomplete status line", "HTTP/1.1 20", response{}, errIncomplete},
		{"incomplete header", head + "A: b\r\n", response{}, errIncomplete},
		{"incomplete body", head + "Content-Length: 3\r\n\r\nab", response{}, errIncomplete},
		{"incomplete chunk", head + "Transfer-Encoding: chunked\r\n\r\n3\r\nab", response{}, errIncomplete},
		{"incomplete last chunk", head + "Transfer-Encoding: chunked\r\n\r\n0\r\n", response{}, errIncomplete},
		{"not HTTP", "SSH-2.0-OpenSSH_9.2\r\n\r\n", response{}, errInvalid},
		{"not HTTP, with a status", "FOOO/1.1 200 OK\r\n\r\n", response{}, errInvalid},
		{"too long", head + "Content-Length: 65537\r\n\r\n", response{}, errInvalid},
		{"too long chunk", head + "Transfer-Encoding: chunked\r\n\r\n10001\r\n", response{}, errInvalid},
		{"invalid length", head + "Content-Length: x\r\n\r\n", response{}, errInvalid},
		{"negative length", head + "Content-Length: -1\r\n\r\n", response{}, errInvalid},
		{"invalid chunk length", head + "Transfer-Encoding: chunked\r\n\r\nzz\r\n", response{}, errInvalid},
		{"chunk without end", head + "Transfer-Encoding: chunked\r\n\r\n1\r\nabc", response{}, errInvalid},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := parseResponse([]byte(c.bytes))
			if !errors.Is(err, c.err) || err == nil && got != c.want {
				t.Errorf("got %+v, %v; want %+v, %v", got, err, c.want, c.err)
			}
		})
	}
}

// If the parser finds a complete response, net/http finds the same status.
func FuzzParseResponse(f *testing.F) {
	f.Add([]byte("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc"))
	f.Add([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := parseResponse(b)
		if err != nil {
			return
		}
		if got.length > len(b) || got.length <= 0 {
			t.Fatalf("length %d of %d bytes", got.length, len(b))
		}
		resp, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(b[:got.length])), nil)
		if err != nil {
			return // net/http is stricter
		}
		if resp.StatusCode != got.status {
			t.Errorf("status %d, with net/http %d", got.status, resp.StatusCode)
		}
	})
}

// What a closed loop counts must match the counts of a server that returns 200,
// rejections and chunks, and closes connections with and without a response.
func TestClosedLoad(t *testing.T) {
	t.Parallel()
	const (
		rejected = iota
		closed
		chunked
		aborted
		plain
		kinds
	)
	programtest.WithGrowingTimeout(t, func(duration time.Duration) bool {
		var served [kinds]atomic.Int64
		var next atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); string(body) != "a body" {
				t.Errorf(`the server got the body %q, want "a body"`, body)
			}
			kind := next.Add(1) % kinds
			served[kind].Add(1)
			switch kind {
			case rejected:
				w.WriteHeader(http.StatusTooManyRequests)
			case closed:
				w.Header().Set("Connection", "close")
			case chunked:
				_ = http.NewResponseController(w).Flush()
				_, _ = io.WriteString(w, "in chunks")
			case aborted:
				panic(http.ErrAbortHandler)
			}
		}))
		defer server.Close()
		got, err := loadGenerator{
			addr: strings.TrimPrefix(server.URL, "http://"), conns: 4, request: request("POST", "/", "a body"),
			time: duration, pause: time.Millisecond, pids: []int{os.Getpid()},
		}.run(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		counted := [...]int64{int64(got.due), int64(got.succeeded), int64(got.rejected), int64(got.failed)}
		want := [...]int64{next.Load(), served[closed].Load() + served[chunked].Load() + served[plain].Load(), served[rejected].Load(), served[aborted].Load()}
		if counted != want {
			t.Fatalf("all, successful, rejected and failed requests: counted %v, served %v", counted, want)
		}
		if got.due < 4*kinds {
			return false
		}
		if len(got.rejections) != got.rejected || !slices.IsSorted(got.rejections) || got.rejectionP99() <= 0 {
			t.Errorf("%d latencies of %d rejections, p99 %g ms", len(got.rejections), got.rejected, got.rejectionP99())
		}
		if len(got.latencies) != got.succeeded || got.cpu <= 0 || got.elapsed != duration {
			t.Errorf("%d latencies of %d, %v CPU in %v", len(got.latencies), got.succeeded, got.cpu, got.elapsed)
		}
		return true
	})
}

// Only a rejected client pauses, and the others keep their connections.
func TestClosedLoadPausesAfterRejection(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(duration time.Duration) bool {
		var winner atomic.Value
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if winner.CompareAndSwap(nil, r.RemoteAddr); winner.Load() != r.RemoteAddr {
				w.WriteHeader(http.StatusTooManyRequests)
			}
		}))
		defer server.Close()
		got, err := loadGenerator{
			addr: strings.TrimPrefix(server.URL, "http://"), conns: 4, request: request("GET", "/", ""), time: duration, pause: time.Hour,
		}.run(t.Context())
		if err != nil || got.rejected != 3 {
			t.Fatalf("3 of 4 clients are rejected and should pause for an hour: got %d rejections, %v; want 3", got.rejected, err)
		}
		return got.succeeded > 3
	})
}

// A closed loop without any response is not a measurement.
func TestClosedLoadWithoutServer(t *testing.T) {
	got, err := loadGenerator{addr: programtest.FreeAddr(t), conns: 1, time: 20 * time.Millisecond, pause: time.Hour}.run(t.Context())
	if err == nil {
		t.Errorf("load on a closed port returned %+v, want an error", got)
	}
}

// Both kinds of loop close all connections. This test does not run in parallel with others,
// which also open some.
func TestLoadsCloseConnections(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	addr := strings.TrimPrefix(server.URL, "http://")
	before := programtest.Descriptors()
	if _, err := (loadGenerator{addr: addr, conns: 4, request: request("GET", "/", ""), time: 20 * time.Millisecond}).run(context.Background()); err != nil {
		t.Fatal(err)
	}
	if _, err := (loadGenerator{addr: addr, conns: 20, request: request("GET", "/", ""), rate: 1000, time: 20 * time.Millisecond, timeout: time.Minute}).run(context.Background()); err != nil {
		t.Fatal(err)
	}
	server.CloseClientConnections()
	programtest.WaitFor(t, "all connections are closed", func() error {
		if n := programtest.Descriptors(); n > before {
			return fmt.Errorf("%d descriptors, %d before", n, before)
		}
		return nil
	})
}

func TestQuantiles(t *testing.T) {
	var r result
	if r.p50() != 0 || r.rejectionP99() != 0 {
		t.Errorf("p50 %g, p99 %g without values", r.p50(), r.rejectionP99())
	}
	for i := range 1001 {
		r.latencies = append(r.latencies, time.Duration(i)*time.Microsecond)
		r.rejections = append(r.rejections, time.Duration(i)*time.Millisecond)
	}
	if r.p50() != 500 || r.rejectionP99() != 990 {
		t.Errorf("p50 %g, p99 %g; want 500, 990", r.p50(), r.rejectionP99())
	}
}
