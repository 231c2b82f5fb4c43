package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

// Each request is counted exactly once, for any behavior of the server.
//
//test:idle
func TestOpenLoad(t *testing.T) {
	t.Parallel()
	const (
		good = iota
		rejected
		badGateway
		aborted
		noResponse
		slow
		kinds
	)
	var served [kinds]atomic.Int64
	var next atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kind := next.Add(1) % kinds
		served[kind].Add(1)
		switch kind {
		case good:
			_, _ = io.WriteString(w, "done")
		case rejected:
			w.Header().Set(contract.HeaderReject, contract.RejectQueue)
			w.WriteHeader(http.StatusServiceUnavailable)
		case badGateway:
			w.WriteHeader(http.StatusBadGateway)
		case aborted:
			panic(http.ErrAbortHandler)
		case noResponse:
			<-r.Context().Done()
		case slow:
			select {
			case <-time.After(100 * time.Millisecond):
			case <-r.Context().Done():
			}
		}
	}))
	defer server.Close()
	got, err := loadGenerator{
		addr: strings.TrimPrefix(server.URL, "http://"), request: request("GET", "/", ""),
		rate: 500, time: 200 * time.Millisecond, maxGoodLatency: 50 * time.Millisecond, timeout: 2 * time.Second, conns: 1000,
	}.run(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if sum := got.succeeded + got.late + got.timedOut + got.failed + got.unsent + got.rejected; sum != got.due {
		t.Errorf("%d counted of %d due: %+v", sum, got.due, got)
	}
	if got.due < 50 || got.due > 200 {
		t.Errorf("%d due in 200 ms at 500/s", got.due)
	}
	for _, c := range []struct {
		what string
		got  int
		want int64
	}{
		{"rejected", got.reasons[contract.RejectQueue], served[rejected].Load()},
		{"failed", got.failed, served[badGateway].Load() + served[aborted].Load()},
		{"timed out", got.timedOut, served[noResponse].Load()},
		{"good and late", got.succeeded + got.late, served[good].Load() + served[slow].Load()},
	} {
		if int64(c.got) != c.want {
			t.Errorf("%s: %d counted, %d served", c.what, c.got, c.want)
		}
	}
	if int64(got.late) < served[slow].Load() || len(got.latencies) != got.succeeded ||
		len(got.accepted) != got.succeeded+got.late+got.timedOut || len(got.rejections) != got.rejected || len(got.lags) != got.due {
		t.Errorf("%d good, %d late, %d timed out; %d, %d, %d and %d latencies",
			got.succeeded, got.late, got.timedOut, len(got.latencies), len(got.accepted), len(got.rejections), len(got.lags))
	}
}

// Requests that find all connections busy are counted as unsent.
func TestOpenLoadWithFewConnections(t *testing.T) {
	t.Parallel()
	var served atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		served.Add(1)
		<-r.Context().Done()
	}))
	defer server.Close()
	got, err := loadGenerator{
		addr: strings.TrimPrefix(server.URL, "http://"), request: request("GET", "/", ""),
		rate: 500, time: 200 * time.Millisecond, maxGoodLatency: 2 * time.Second, timeout: 2 * time.Second, conns: 3,
	}.run(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if got.timedOut != 3 || got.unsent != got.due-3 || served.Load() != 3 {
		t.Errorf("%d timed out and %d unsent of %d, %d served", got.timedOut, got.unsent, got.due, served.Load())
	}
}

// If the server closes an idle connection, the request that had its response has not
// failed.
func TestOpenLoadWithClosedIdleConnections(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		_ = conn.Close()
	}))
	defer server.Close()
	got, err := loadGenerator{
		addr: strings.TrimPrefix(server.URL, "http://"), request: request("GET", "/", ""),
		rate: 100, time: 300 * time.Millisecond, maxGoodLatency: time.Minute, timeout: time.Minute, conns: 100,
	}.run(context.Background())
	// A request that is sent while the connection is closed can fail.
	if err != nil || got.succeeded == 0 || got.succeeded+got.failed != got.due {
		t.Errorf("%d good and %d failed of %d: %v", got.succeeded, got.failed, got.due, err)
	}
}

// Connection errors are counted as failed requests and do not end the measurement.
func TestOpenLoadWithoutServer(t *testing.T) {
	t.Parallel()
	// The port is bound but not listened on, so that no other process can take it.
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprintf("127.0.0.1:%d", name.(*unix.SockaddrInet4).Port)
	got, err := loadGenerator{addr: addr, request: request("GET", "/", ""), rate: 500, time: 100 * time.Millisecond, timeout: 30 * time.Second, conns: 1000}.run(context.Background())
	if err != nil || got.due == 0 || got.failed != got.due {
		t.Errorf("%d failed of %d: %v", got.failed, got.due, err)
	}
}

func TestRejectReason(t *testing.T) {
	for response, want := range map[string]string{
		"HTTP/1.1 503 X\r\nX-Watchdog-Reject: memory\r\nA: b\r\n\r\n": "memory",
		"HTTP/1.1 503 X\r\nA: b\r\nX-Watchdog-Reject: queue\r\n\r\n":  "queue",
		"HTTP/1.1 200 OK\r\n\r\n\r\nX-Watchdog-Reject: queue\r\n":     "",
		"HTTP/1.1 200 OK\r\n\r\n":                                     "",
	} {
		if got := rejectReason([]byte(response)); got != want {
			t.Errorf("%q: %q, want %q", response, got, want)
		}
	}
}
