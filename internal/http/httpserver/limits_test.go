package httpserver

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func status(t testing.TB, c net.Conn) int {
	t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode
}

func TestInvalidRequests(t *testing.T) {
	t.Parallel()
	_, addr := startServer(t, func(http.ResponseWriter, *http.Request) { t.Error("the handler was called") })
	for name, c := range map[string]struct {
		data   string
		status int
	}{
		"no version":             {"GET /\r\n\r\n", 400},
		"HTTP/1.2":               {"GET / HTTP/1.2\r\nHost: h\r\n\r\n", 505},
		"HTTP/2.0":               {"GET / HTTP/2.0\r\nHost: h\r\n\r\n", 505},
		"preface of HTTP/2":      {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505},
		"other protocol":         {"GET / RTSP/1.0\r\nHost: h\r\n\r\n", 400},
		"two spaces":             {"GET  / HTTP/1.1\r\nHost: h\r\n\r\n", 400},
		"space in the target":    {"GET /a b HTTP/1.1\r\nHost: h\r\n\r\n", 400},
		"invalid method":         {"G(T / HTTP/1.1\r\nHost: h\r\n\r\n", 400},
		"control character":      {"GET /\x7f HTTP/1.1\r\nHost: h\r\n\r\n", 400},
		"invalid escape":         {"GET /%zz HTTP/1.1\r\nHost: h\r\n\r\n", 400},
		"no Host":                {"GET / HTTP/1.1\r\n\r\n", 400},
		"two Hosts":              {"GET / HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n", 400},
		"invalid Host":           {"GET / HTTP/1.1\r\nHost: a b\r\n\r\n", 400},
		"space before the colon": {"GET / HTTP/1.1\r\nHost: h\r\nA : b\r\n\r\n", 400},
		"folded line":            {"GET / HTTP/1.1\r\nHost: h\r\nA: b\r\n c\r\n\r\n", 400},
		"no colon":               {"GET / HTTP/1.1\r\nHost: h\r\nabc\r\n\r\n", 400},
		"NUL":                    {"GET / HTTP/1.1\r\nHost: h\r\nA: b\x00\r\n\r\n", 400},
		"carriage return":        {"GET / HTTP/1.1\r\nHost: h\r\nA: b\rc\r\n\r\n", 400},
		"different lengths":      {"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400},
		"list of lengths":        {"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2, 2\r\n\r\nhi", 400},
		"signed length":          {"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: +2\r\n\r\nhi", 400},
		"empty length":           {"POST / HTTP/1.1\r\nHost: h\r\nContent-Length:\r\n\r\n", 400},
		"too large length":       {"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 99999999999999999999\r\n\r\n", 400},
		"length and chunks":      {"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400},
		"chunks and length":      {"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n0\r\n\r\n", 400},
		"HTTP/1.0 with chunks":   {"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400},
		"twice chunked":          {"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 501},
		"gzip":                   {"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 501},
		"announced length":       {"POST / HTTP/1.1\r\nHost: h\r\nTrailer: Content-Length\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400},
		"long header":            {"GET / HTTP/1.1\r\nHost: h\r\nA: " + strings.Repeat("a", DefaultMaxHeaderBytes) + "\r\n\r\n", 431},
		"many lines":             {"GET / HTTP/1.1\r\nHost: h\r\n" + strings.Repeat("A:\r\n", maxFields) + "\r\n", 431},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := dial(t, addr)
			_, _ = io.WriteString(conn, c.data+"GET /next HTTP/1.1\r\nHost: h\r\n\r\n")
			in := bufio.NewReader(conn)
			r, err := http.ReadResponse(in, nil)
			if err != nil || r.StatusCode != c.status || !r.Close {
				t.Fatalf("%v %v, want %d and Connection: close", r, err, c.status)
			}
			if rest, err := io.ReadAll(in); err != nil || bytes.Contains(rest, []byte("HTTP/1.1 2")) {
				t.Errorf("%q, %v after the response", rest, err)
			}
		})
	}
}

// TestDisconnect: the context of a request ends when its client disconnects, also if a part of
// the body is unread and if another request follows.
func TestDisconnect(t *testing.T) {
	t.Parallel()
	started, canceled := make(chan struct{}), make(chan error)
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), programtest.WaitTimeout)
		defer cancel()
		started <- struct{}{}
		<-ctx.Done()
		canceled <- ctx.Err()
	})
	for name, data := range map[string]string{
		"GET":       "GET / HTTP/1.1\r\nHost: h\r\n\r\n",
		"body":      "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\nabc",
		"pipelined": "GET / HTTP/1.1\r\nHost: h\r\n\r\nGET / HTTP/1.1\r\n",
	} {
		c := dial(t, addr)
		io.WriteString(c, data)
		<-started
		_ = c.Close()
		if err := <-canceled; err != context.Canceled {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestContextEndsWithTheRequest(t *testing.T) {
	t.Parallel()
	contexts := make(chan context.Context, 3)
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/done" {
			r.Context().Done()
		}
		contexts <- r.Context()
	})
	c := dial(t, addr)
	for _, path := range []string{"/done", "/", "/done"} {
		fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: h\r\n\r\n", path)
		if got := status(t, c); got != http.StatusOK {
			t.Fatal(got)
		}
	}
	for range 3 {
		ctx := <-contexts
		<-ctx.Done()
		if ctx.Err() != context.Canceled {
			t.Error(ctx.Err())
		}
	}
}

// TestReadTimeout: whoever does not complete a request in time gets a 408.
func TestReadTimeout(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
			if _, err := io.ReadAll(r.Body); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%v", err)
			}
			w.WriteHeader(http.StatusRequestTimeout)
		}, func(s *Server) { s.HeaderTimeout, s.ReadTimeout = timeout, timeout })
		for _, data := range []string{"G", "GET / HTTP/1.1\r\nHost: h\r\n", "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\na"} {
			c := dial(t, addr)
			io.WriteString(c, data)
			r, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil { // the timeout may have expired before the first byte
				t.Logf("%q with a timeout of %v: %v", data, timeout, err)
				return false
			}
			if r.StatusCode != http.StatusRequestTimeout {
				t.Errorf("%q: %d", data, r.StatusCode)
			}
		}
		if n, err := dial(t, addr).Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("without a request: %d bytes, %v", n, err)
		}
		return true
	})
}

// TestStalledClients: clients that do not read or send for StallTimeout are disconnected. Slow
// handlers and clients are not.
func TestStalledClients(t *testing.T) {
	t.Parallel()
	// The handler waits for twice StallTimeout before it reads. The client then needs as long for
	// 8 of its 9 bytes, and never sends the last.
	t.Run("upload", func(t *testing.T) {
		t.Parallel()
		programtest.WithGrowingTimeout(t, func(stall time.Duration) bool {
			reading := make(chan struct{})
			_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(2 * stall)
				close(reading)
				body, err := io.ReadAll(r.Body)
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("the upload ended with %v", err)
				}
				w.Header().Set("Received", string(body))
			}, func(s *Server) { s.StallTimeout = stall })
			c := dial(t, addr)
			io.WriteString(c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\n")
			<-reading
			for range 8 {
				time.Sleep(stall / 4)
				io.WriteString(c, "a")
			}
			r, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Logf("StallTimeout of %v: %v", stall, err)
				return false
			}
			received := len(r.Header.Get("Received"))
			t.Logf("StallTimeout of %v: %d of 8 bytes arrived", stall, received)
			return received == 8
		})
	})
	t.Run("download", func(t *testing.T) {
		t.Parallel()
		result := make(chan error, 1)
		_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
			var err error
			for i := 0; i < 1000 && err == nil; i++ {
				_, err = w.Write(make([]byte, 1<<20))
			}
			result <- err
		}, func(s *Server) { s.StallTimeout = 50 * time.Millisecond })
		io.WriteString(dial(t, addr), "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		if err := <-result; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the download ended with %v", err)
		}
	})
}

// TestPendingHeaders: many unfinished headers do not fill the memory.
func TestPendingHeaders(t *testing.T) {
	t.Parallel()
	const conns, size, limit = 100, 50_000, 1 << 20
	s, addr := startServer(t, echo, func(s *Server) { s.MaxPendingBytes = limit })
	var rejected atomic.Int32
	for range conns {
		c := dial(t, addr)
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\nA: "+strings.Repeat("a", size))
		go func() {
			if r, err := http.ReadResponse(bufio.NewReader(c), nil); err == nil && r.StatusCode == http.StatusServiceUnavailable {
				rejected.Add(1)
			}
		}()
	}
	programtest.WaitFor(t, "the headers that do not fit are rejected", func() error {
		if n, reserved := rejected.Load(), s.pending.Load(); n < conns-limit/size || reserved > limit {
			return fmt.Errorf("%d bytes reserved, %d of %d rejected", reserved, n, conns)
		}
		return nil
	})
}

func TestHijack(t *testing.T) {
	t.Parallel()
	s, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		r.Context().Done()
		w.Header().Set("Upgrade", "echo")
		w.Header().Set("Connection", "Upgrade")
		w.WriteHeader(http.StatusSwitchingProtocols)
		c, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		if r.Context().Err() != nil {
			t.Error("the context has ended before the handler has returned")
		}
		if _, err := w.Write([]byte("x")); err != http.ErrHijacked {
			t.Errorf("Write after Hijack: %v", err)
		}
		line, err := rw.ReadString('\n')
		if err != nil || rw.Reader.Buffered() != 0 {
			t.Errorf("%q %v, %d bytes buffered", line, err, rw.Reader.Buffered())
		}
		io.WriteString(rw, line)
		rw.Flush()
		io.Copy(c, c)
	})
	c := dial(t, addr)
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nfirst\n")
	in := bufio.NewReader(c)
	r, err := http.ReadResponse(in, nil)
	if err != nil || r.StatusCode != http.StatusSwitchingProtocols || r.Header.Get("Upgrade") != "echo" {
		t.Fatal(r, err)
	}
	programtest.Eventually(t, "the connection belongs to the handler", func() bool { return s.Connections() == 0 })
	io.WriteString(c, "second\n")
	for _, want := range []string{"first\n", "second\n"} {
		if got, err := in.ReadString('\n'); got != want {
			t.Errorf("%q %v, want %q", got, err, want)
		}
	}
}

// TestFullDuplex: a handler can respond before it has read the body, and read after that.
func TestFullDuplex(t *testing.T) {
	t.Parallel()
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		in := bufio.NewReader(r.Body)
		for {
			line, err := in.ReadString('\n')
			if err != nil {
				return
			}
			io.WriteString(w, strings.ToUpper(line))
			http.NewResponseController(w).Flush()
		}
	})
	c := dial(t, addr)
	io.WriteString(c, "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
	var in *bufio.Reader
	for i := range 3 {
		io.WriteString(c, "2\r\na\n\r\n")
		if i == 0 {
			r, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Fatal(err)
			}
			in = bufio.NewReader(r.Body)
		}
		if line, err := in.ReadString('\n'); line != "A\n" {
			t.Fatalf("%q %v", line, err)
		}
	}
	io.WriteString(c, "0\r\n\r\n")
	if rest, err := io.ReadAll(in); len(rest) > 0 || err != nil {
		t.Errorf("%q %v", rest, err)
	}
}

// TestUnreadBody: the response does not wait for a body that the handler does not read. The
// connection is kept if the rest is short, and every client can read the response.
func TestUnreadBody(t *testing.T) {
	t.Parallel()
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "early") })
	for _, size := range []int{10, maxDiscardBytes, 16 << 20} {
		c := dial(t, addr)
		fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", size)
		in := bufio.NewReader(c)
		r, err := http.ReadResponse(in, nil)
		if err != nil || r.Close != (size > maxDiscardBytes) {
			t.Fatalf("%d bytes: %v %v", size, r, err)
		}
		if body, err := io.ReadAll(r.Body); string(body) != "early" {
			t.Errorf("%q %v", body, err)
		}
		if _, err := c.Write(make([]byte, size)); err != nil {
			t.Errorf("%d bytes: %v", size, err)
		}
		if size > maxDiscardBytes {
			continue
		}
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		if r, err := http.ReadResponse(in, nil); err != nil || r.StatusCode != http.StatusOK {
			t.Errorf("next request: %v %v", r, err)
		}
	}
}

func TestPanic(t *testing.T) {
	t.Parallel()
	logged := make(chan string, 1)
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) { panic("broken") }, func(s *Server) {
		s.Logf = func(format string, args ...any) { logged <- fmt.Sprintf(format, args...) }
	})
	if got := exchange(t, addr, "GET / HTTP/1.1\r\nHost: h\r\n\r\n"); got != "end: unexpected EOF" {
		t.Error(got)
	}
	if text := <-logged; !strings.Contains(text, "broken") || !strings.Contains(text, "limits_test.go") {
		t.Error(text)
	}
}

// TestShutdown: idle connections end, and requests that have arrived are served, also those
// that have only begun and those on new connections.
func TestShutdown(t *testing.T) {
	t.Parallel()
	release, finish := context.WithCancel(t.Context())
	s, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wait" {
			<-release.Done()
		}
		io.WriteString(w, "ok")
	}, func(s *Server) { s.firstByteTimeout = 20 * time.Second })
	defer finish()
	idle, begun, running, new := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr)
	io.WriteString(idle, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
	if got := status(t, idle); got != http.StatusOK {
		t.Fatal(got)
	}
	io.WriteString(begun, "GET / HTTP/1.1\r\n")
	io.WriteString(running, "GET /wait HTTP/1.1\r\nHost: h\r\n\r\n")
	programtest.Eventually(t, "two requests have begun", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		n := 0
		for c := range s.conns {
			c.mu.Lock()
			if c.state != stateIdle {
				n++
			}
			c.mu.Unlock()
		}
		return n == 2 && len(s.conns) == 4
	})
	done := make(chan error, 1)
	go func() { done <- s.Shutdown(t.Context()) }()
	if _, err := idle.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("idle connection: %v", err)
	}
	io.WriteString(begun, "Host: h\r\n\r\n")
	io.WriteString(new, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
	for name, c := range map[string]net.Conn{"begun": begun, "new": new} {
		if got := status(t, c); got != http.StatusOK {
			t.Errorf("%s: %d", name, got)
		}
	}
	select {
	case err := <-done:
		t.Errorf("Shutdown has returned %v", err)
	default:
	}
	finish()
	if got := status(t, running); got != http.StatusOK {
		t.Errorf("running: %d", got)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestHTTP2(t *testing.T) {
	t.Parallel()
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP1(true)
	h2 := &http.Server{Protocols: protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Proto) })}
	t.Cleanup(func() { _ = h2.Close() })
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Proto) }, func(s *Server) { s.HTTP2 = h2 })
	for _, version := range []string{"HTTP/1.1", "HTTP/2.0"} {
		p := new(http.Protocols)
		p.SetHTTP1(version == "HTTP/1.1")
		p.SetUnencryptedHTTP2(version == "HTTP/2.0")
		transport := &http.Transport{Protocols: p}
		r, err := (&http.Client{Transport: transport}).Get("http://" + addr)
		if err != nil {
			t.Fatal(err)
		}
		if body, err := io.ReadAll(r.Body); string(body) != version {
			t.Errorf("%q %v, want %s", body, err, version)
		}
		transport.CloseIdleConnections()
	}
}

// TestSendFile: files of a known length are complete, also as a part.
func TestSendFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "file")
	content := bytes.Repeat([]byte("0123456789abcdef"), 200_000)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, path) })
	for part, want := range map[string][]byte{"0-": content, "5-2000004": content[5:2000005]} {
		r, _ := http.NewRequest(http.MethodGet, "http://"+addr, nil)
		r.Header.Set("Range", "bytes="+part)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, %v", part, len(got), err)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

// TestAwaitBody: the wait ends when the body has arrived, or its first 64 KiB. Half of it is not
// enough, and the body can be read afterwards.
func TestAwaitBody(t *testing.T) {
	t.Parallel()
	type result struct {
		err  error
		read int
	}
	began, results := make(chan struct{}), make(chan result)
	handler := func(w http.ResponseWriter, r *http.Request) {
		began <- struct{}{}
		err := AwaitBody(struct{ *wrapped }{&wrapped{w}})
		n, _ := io.Copy(io.Discard, r.Body)
		results <- result{err, int(n)}
	}
	_, addr := startServer(t, handler)
	send := func(length, first int) *net.TCPConn {
		c := dial(t, addr)
		fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", length)
		_, _ = c.Write(make([]byte, first))
		<-began
		return c
	}
	for _, size := range []int{1, 10_000, 60_000, 1_000_000} {
		c := send(size, size/2)
		if size <= maxAwaitedBodySize {
			select {
			case r := <-results:
				t.Errorf("%d bytes: %v after half of the body", size, r)
			case <-time.After(20 * time.Millisecond):
			}
		}
		_, _ = c.Write(make([]byte, size-size/2))
		if r := <-results; r.err != nil || r.read != size {
			t.Errorf("%d bytes: %v", size, r)
		}
	}
	_ = send(10, 5).CloseWrite()
	if r := <-results; r.err != io.ErrUnexpectedEOF {
		t.Errorf("half of a body: %v", r)
	}
	c := dial(t, addr)
	io.WriteString(c, "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
	<-began
	io.WriteString(c, "0\r\n\r\n")
	if r := <-results; r.err != nil {
		t.Errorf("chunked: %v", r)
	}
	_, addr = startServer(t, handler, func(s *Server) { s.StallTimeout = 50 * time.Millisecond })
	send(10, 5)
	if r := <-results; !errors.Is(r.err, os.ErrDeadlineExceeded) {
		t.Errorf("stalled body: %v", r)
	}
}

type wrapped struct{ http.ResponseWriter }

func (w *wrapped) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// TestClose: the handlers of aborted requests learn that their clients get no response.
func TestClose(t *testing.T) {
	t.Parallel()
	started := make(chan struct{})
	var canceled atomic.Bool
	s, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		close(started)
		<-r.Context().Done()
		canceled.Store(true)
	})
	c := dial(t, addr)
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
	<-started
	_ = s.Close()
	programtest.Eventually(t, "the request is canceled", canceled.Load)
}
