package httpserver

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// startHTTP2 returns a server with HTTP/2, its address, and a client for it.
func startHTTP2(t *testing.T, handler http.HandlerFunc, change func(*Server)) (*Server, string, *http.Client) {
	s, addr := startServer(t, handler, func(s *Server) {
		change(s)
		s.EnableHTTP2(handler, 10, 64<<10, nil)
	})
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	t.Cleanup(transport.CloseIdleConnections)
	return s, addr, &http.Client{Transport: transport, Timeout: programtest.WaitTimeout}
}

// net/http's default is 500 values.
func TestBothProtocolsAcceptManyHeaderValues(t *testing.T) {
	t.Parallel()
	const values = 1000
	_, addr, http2 := startHTTP2(t, func(w http.ResponseWriter, r *http.Request) {
		if got := len(r.Header["X"]); got != values {
			t.Errorf("%s: the handler got %d values, want %d", r.Proto, got, values)
		}
	}, func(*Server) {})
	http1 := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, client := range []*http.Client{http1, http2} {
		request, _ := http.NewRequest("GET", "http://"+addr, nil)
		request.Header["X"] = slices.Repeat([]string{"y"}, values)
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Errorf("%s: got %s, want 200", response.Proto, response.Status)
		}
	}
}

func TestStalledStreamIsEnded(t *testing.T) {
	t.Parallel()
	ended := make(chan error, 1)
	_, addr, client := startHTTP2(t, func(w http.ResponseWriter, r *http.Request) {
		_, err := io.ReadAll(r.Body)
		for chunk := make([]byte, 1<<20); err == nil; {
			_, err = w.Write(chunk)
		}
		ended <- err
	}, func(s *Server) { s.StallTimeout = 200 * time.Millisecond })
	client.Timeout = 0

	body, sender := io.Pipe()
	defer sender.Close()
	if r, err := client.Post("http://"+addr, "text/plain", body); err == nil {
		defer r.Body.Close()
	}
	if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a client that does not send: %v", err)
	}
	if r, err := client.Get("http://" + addr); err == nil {
		defer r.Body.Close()
	}
	select {
	case <-ended:
	case <-time.After(programtest.WaitTimeout):
		t.Error("a client that does not read keeps its request")
	}
}

// A handler can move deadlines that have passed while it neither read nor wrote, as fwatchdog
// does for a request that has waited in its queue.
func TestDeadlinesOfStreamCanBeMoved(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		body, sender := io.Pipe()
		defer sender.Close()
		var called atomic.Bool
		_, addr, client := startHTTP2(t, func(w http.ResponseWriter, r *http.Request) {
			called.Store(true)
			time.Sleep(2 * timeout) // both deadlines pass
			control := http.NewResponseController(w)
			_, _ = control.SetReadDeadline(time.Time{}), control.SetWriteDeadline(time.Time{})
			go func() {
				_, _ = io.WriteString(sender, "late")
				sender.Close()
			}()
			_, _ = io.Copy(w, r.Body)
		}, func(s *Server) { s.ReadTimeout, s.WriteTimeout = timeout, timeout })
		var got []byte
		r, err := client.Post("http://"+addr, "text/plain", body)
		if err == nil {
			defer r.Body.Close()
			got, err = io.ReadAll(r.Body)
		}
		if !called.Load() { // the timeout has ended the connection before its first request
			return false
		}
		if err != nil || string(got) != "late" {
			t.Errorf(`a body that is sent after the timeouts of %v came back as %q, %v; want "late"`, timeout, got, err)
		}
		return true
	})
}

// A connection whose preface arrives during Shutdown gets a GOAWAY, which tells its client which
// requests it may send again.
func TestLatePrefaceGetsGoAway(t *testing.T) {
	t.Parallel()
	s, addr, _ := startHTTP2(t, func(http.ResponseWriter, *http.Request) {}, func(s *Server) { s.firstByteTimeout = programtest.WaitTimeout })
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	programtest.Eventually(t, "the connection is accepted", func() bool { return s.Connections() == 1 })
	done := make(chan error, 1)
	go func() { done <- s.Shutdown(context.Background()) }()
	<-s.accepted
	_, _ = io.WriteString(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
	const goAway = 7
	for header := make([]byte, 9); header[3] != goAway; {
		if _, err := io.ReadFull(c, header); err != nil {
			t.Fatalf("no GOAWAY: %v", err)
		}
		_, _ = io.CopyN(io.Discard, c, int64(header[2]))
	}
	c.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
