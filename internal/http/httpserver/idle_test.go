package httpserver

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

const plainRequest = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"

// dialUsed returns a connection that has had its first response. Its next request is served inside a read.
func dialUsed(t *testing.T, addr string) (*net.TCPConn, *bufio.Reader) {
	t.Helper()
	c := dial(t, addr)
	in := bufio.NewReader(c)
	io.WriteString(c, plainRequest)
	readBody(t, in)
	return c, in
}

func readBody(t *testing.T, in *bufio.Reader) string {
	t.Helper()
	r, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// TestLaterRequests: what arrives with a later request, or while it is served, is not missed.
func TestLaterRequests(t *testing.T) {
	t.Parallel()
	entered, proceed := make(chan struct{}), make(chan struct{})
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/wait":
			entered <- struct{}{}
			<-proceed
		case "/hijack":
			c, _, _ := http.NewResponseController(w).Hijack()
			io.CopyN(c, c, 2)
			c.Close()
			return
		}
		echo(w, r)
	})
	const waiting = "GET /wait HTTP/1.1\r\nHost: a\r\n\r\n"
	for name, rest := range map[string]string{"end": "", "request": plainRequest, "body": "POST /close HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\na"} {
		c, in := dialUsed(t, addr)
		io.WriteString(c, waiting)
		<-entered
		io.WriteString(c, rest)
		c.CloseWrite() // with rest, a single event
		proceed <- struct{}{}
		if got, err := io.ReadAll(in); err != nil || strings.Count(string(got), " 200 OK") != 1+min(1, len(rest)) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}

	c, in := dialUsed(t, addr)
	io.WriteString(c, "POST /wait HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\na")
	<-entered
	proceed <- struct{}{}
	io.WriteString(c, "b")
	if got := readBody(t, in); !strings.Contains(got, `body="ab"`) {
		t.Errorf("a body in two parts: got %s", got)
	}
	io.WriteString(c, "GET /hijack HTTP/1.1\r\nHost: a\r\n\r\n")
	programtest.Eventually(t, "the handler has sent two bytes back", func() bool {
		io.WriteString(c, "x")
		c.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
		_, err := in.Peek(1)
		return err == nil
	})
}

func TestCloseDoesNotWaitForHandler(t *testing.T) {
	t.Parallel()
	entered, proceed := make(chan context.Context), make(chan struct{})
	s, addr := startServer(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wait" {
			entered <- r.Context()
			<-proceed
		}
	})
	defer close(proceed)
	c, in := dialUsed(t, addr)
	io.WriteString(c, "GET /wait HTTP/1.1\r\nHost: a\r\n\r\n")
	ctx := <-entered
	s.Close()
	if _, err := in.ReadByte(); err != io.EOF || ctx.Err() == nil {
		t.Errorf("the client gets %v, the handler %v", err, ctx.Err())
	}
}

// TestShutdownAfterFlood: the kernel then keeps connections until their requests arrive.
func TestShutdownAfterFlood(t *testing.T) {
	t.Parallel()
	s, addr := startServer(t, echo, func(s *Server) { s.firstByteTimeout = programtest.WaitTimeout })
	var flood sync.WaitGroup
	for range 4 {
		flood.Go(func() {
			for range 300 {
				if c, err := net.Dial("tcp", addr); err == nil {
					io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
					io.Copy(io.Discard, c)
					c.Close()
				}
			}
		})
	}
	flood.Wait()
	var silent []*net.TCPConn
	for range 10 {
		silent = append(silent, dial(t, addr))
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	s.Shutdown(ended)
	for i, c := range silent {
		fmt.Fprintf(c, "GET /%d HTTP/1.0\r\n\r\n", i)
		if got := readBody(t, bufio.NewReader(c)); !strings.Contains(got, fmt.Sprint("GET /", i)) {
			t.Errorf("got %s", got)
		}
	}
}

// A TCP health check may reset its connection before the server has accepted it.
func TestShutdownWithResetConnection(t *testing.T) {
	t.Parallel()
	s, _ := startServer(t, echo)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	gone, waiting := dial(t, l.Addr().String()), dial(t, l.Addr().String())
	gone.SetLinger(0)
	gone.Close()
	io.WriteString(waiting, "GET /waiting HTTP/1.0\r\n\r\n")
	s.acceptBacklog(l)
	if got := readBody(t, bufio.NewReader(waiting)); !strings.Contains(got, "GET /waiting") {
		t.Errorf("got %s", got)
	}
}

// TestBodyReceived: it is true only if reading the body cannot wait for the client.
func TestBodyReceived(t *testing.T) {
	t.Parallel()
	received := make(chan bool)
	_, addr := startServer(t, func(w http.ResponseWriter, _ *http.Request) { received <- BodyReceived(w) })
	for rest, want := range map[string]bool{
		"Content-Length: 5\r\n\r\nhello":                         true,
		"Content-Length: 6\r\n\r\nhello":                         false,
		"Content-Length: 0\r\n\r\n":                              false,
		"Content-Length: 5\r\nExpect: 100-continue\r\n\r\nhello": false,
		"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n":       false,
	} {
		c := dial(t, addr)
		if _, err := io.WriteString(c, "POST / HTTP/1.1\r\nHost: h\r\n"+rest); err != nil {
			t.Fatal(err)
		}
		if got := <-received; got != want {
			t.Errorf("%q: got %t, want %t", rest, got, want)
		}
		_ = c.Close()
	}
}
