package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestMain also fails if the tests leave goroutines or sockets open. To find the
// responsible test, run the tests one by one.
func TestMain(m *testing.M) {
	before := len(sockets())
	code := m.Run()
	if code == 0 {
		code = checkLeaks(before)
	}
	os.Exit(code)
}

func checkLeaks(before int) int {
	if err := programtest.Poll(func() error {
		if stacks, open := proxyGoroutines(), sockets(); len(stacks) > 0 || len(open) > before {
			return fmt.Errorf("leaked goroutines:\n%s\nopen sockets: %v, %d before the tests", strings.Join(stacks, "\n\n"), open, before)
		}
		return nil
	}); err != nil {
		fmt.Println(err)
		return 1
	}
	return 0
}

// proxyGoroutines returns the stacks of the goroutines of exchanges.
func proxyGoroutines() (stacks []string) {
	buf := make([]byte, 4<<20)
	for stack := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		for _, f := range []string{"(*upload).run", "(*tunnel).copy", "(*exchange)."} {
			if strings.Contains(stack, "proxy."+f) {
				stacks = append(stacks, stack)
				break
			}
		}
	}
	return stacks
}

func sockets() (open []string) {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		if to, err := os.Readlink("/proc/self/fd/" + e.Name()); err == nil && strings.HasPrefix(to, "socket:") {
			open = append(open, to)
		}
	}
	return open
}

// maxWait is the time after which a test fails if an expected event has not happened.
var maxWait = programtest.WaitTimeout

// discardLog is for the errors that tests cause in net/http's server.
var discardLog = log.New(io.Discard, "", 0)

// entryPoint is the method of this package that a request is sent with.
type entryPoint string

const (
	viaServe  entryPoint = "Serve"  // Proxy.Serve
	viaSendTo entryPoint = "SendTo" // Request.SendTo, once
)

// forBothEntryPoints runs a test with Serve and with SendTo.
func forBothEntryPoints(t *testing.T, test func(t *testing.T, via entryPoint)) {
	t.Helper()
	t.Parallel()
	parallel(t, string(viaServe), func(t *testing.T) { test(t, viaServe) })
	parallel(t, string(viaSendTo), func(t *testing.T) { test(t, viaSendTo) })
}

// parallel runs a subtest in parallel with others. It is used for cases that wait.
func parallel(t *testing.T, name string, test func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(t)
	})
}

// proxyServer is a server that sends all requests through a Proxy, and handles errors
// as fwatchdog does.
type proxyServer struct {
	*httpservertest.Server
	p   *Proxy
	via entryPoint
	// timeout limits the complete request with Serve, and the time until the head of
	// the response with SendTo.
	timeout time.Duration
	// prepare, if set, changes each request before the Proxy gets it.
	prepare func(*http.Request) *http.Request
	errs    chan error // of each request
}

func newProxyServer(t testing.TB, via entryPoint, p *Proxy) *proxyServer {
	t.Helper()
	f := &proxyServer{p: p, via: via, errs: make(chan error, 1024)}
	f.Server = httpservertest.Start(http.HandlerFunc(f.serve))
	t.Cleanup(func() {
		f.Close()
		p.Close()
	})
	return f
}

func (f *proxyServer) serve(w http.ResponseWriter, r *http.Request) {
	if f.prepare != nil {
		r = f.prepare(r)
	}
	rec := &recorder{ResponseWriter: w}
	var exec time.Time
	if f.timeout > 0 {
		exec = time.Now().Add(f.timeout)
	}
	var err error
	if f.via == viaSendTo {
		req := NewRequest(rec, r)
		defer req.Close()
		req.HeaderTimeout, req.MaxBody = f.timeout, f.p.MaxBody
		err = req.SendTo(f.p)
	} else {
		err = f.p.Serve(rec, r, exec, time.Time{})
	}
	select {
	case f.errs <- err:
	default:
	}
	if err == nil {
		return
	}
	if rec.started {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("X-Error", "yes")
	http.Error(w, err.Error(), statusOf(err))
}

func statusOf(err error) int {
	var request *requestbody.Error
	switch {
	case errors.As(err, &request):
		return request.Status
	case errors.Is(err, context.DeadlineExceeded):
		return http.StatusGatewayTimeout
	case errors.Is(err, context.Canceled):
		return 499
	case errors.Is(err, ErrUnreachable), errors.Is(err, ErrBadResponse):
		return http.StatusBadGateway
	}
	return http.StatusInternalServerError
}

// wait returns the error of the next request.
func (f *proxyServer) wait(t testing.TB) error {
	t.Helper()
	return receive(t, f.errs)
}

// observeWatching returns a function that waits until the exchange of the latest request
// watches its client, which a short one does only after clientWatchDelay. Call that function after the
// upstream has received the request, because a dial also watches the client.
func (f *proxyServer) observeWatching(t testing.TB) (await func()) {
	var latest atomic.Pointer[watchedContext]
	f.prepare = func(r *http.Request) *http.Request {
		ctx := &watchedContext{Context: r.Context()}
		latest.Store(ctx)
		return r.WithContext(ctx)
	}
	return func() {
		t.Helper()
		programtest.Eventually(t, "the exchange watches its client", func() bool { return latest.Load().watchers.Load() > 0 })
	}
}

// watchedContext counts the functions that context.AfterFunc has registered with it.
type watchedContext struct {
	context.Context
	watchers atomic.Int32
}

// Value hides the parent from package context, which would otherwise bypass AfterFunc.
func (*watchedContext) Value(any) any { return nil }

func (c *watchedContext) AfterFunc(f func()) func() bool {
	stop := context.AfterFunc(c.Context, f)
	c.watchers.Add(1)
	return func() bool {
		c.watchers.Add(-1)
		return stop()
	}
}

// outlastContinueTimeout returns when continueTimeout has expired for a new request, and
// therefore for all earlier ones.
func outlastContinueTimeout(t testing.TB) {
	t.Helper()
	g := newGateway(t, sendTo(newProxy(t, rawUpstream(t, respondOnce(okResponse)))))
	if res, _, err := exchangeRaw(t, g.Server, postN(DefaultMaxBuffered+1)); err != nil || res.StatusCode != http.StatusOK {
		t.Errorf("an upstream that sends no 100 Continue: %s %v", status(res), err)
	}
}

// recorder records whether the final response has begun.
type recorder struct {
	http.ResponseWriter
	started bool
}

func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *recorder) WriteHeader(status int) {
	w.started = w.started || status >= 200
	w.ResponseWriter.WriteHeader(status)
}

func (w *recorder) Write(p []byte) (int, error) {
	w.started = true
	return w.ResponseWriter.Write(p)
}

// gateway is a server whose handler creates a Request for each request.
type gateway struct {
	*httpservertest.Server
	errs chan error // of each request
}

// newGateway starts a server that handles requests with serve. An error at stage
// StageResponding aborts the connection, and any other error results in a 502.
func newGateway(t testing.TB, serve func(*Request) error) *gateway {
	t.Helper()
	g := &gateway{errs: make(chan error, 1024)}
	g.Server = httpservertest.Start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		req := NewRequest(w, r)
		defer req.Close()
		err := serve(req)
		select {
		case g.errs <- err:
		default:
		}
		var attempt *AttemptError
		switch {
		case err == nil:
		case errors.As(err, &attempt) && attempt.Stage == StageResponding:
			panic(http.ErrAbortHandler)
		default:
			http.Error(w, err.Error(), http.StatusBadGateway)
		}
	}))
	t.Cleanup(g.Close)
	return g
}

// sendTo returns a function for newGateway that makes one attempt with p.
func sendTo(p *Proxy) func(*Request) error {
	return func(req *Request) error { return req.SendTo(p) }
}

// wait returns the error of the next request.
func (g *gateway) wait(t testing.TB) error {
	t.Helper()
	return receive(t, g.errs)
}

// wantAttempt checks the stage and the cause of an error. If cause is nil, any cause is
// accepted.
func wantAttempt(t testing.TB, what string, err error, stage FailureStage, cause error) *AttemptError {
	t.Helper()
	var attempt *AttemptError
	if !errors.As(err, &attempt) || attempt.Stage != stage || cause != nil && !errors.Is(err, cause) {
		t.Fatalf("%s: %v, want stage %q and cause %v", what, err, stage, cause)
	}
	return attempt
}

func receive[T any](t testing.TB, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(maxWait):
		t.Fatalf("nothing within %v", maxWait)
	}
	return v
}

// newProxy returns a Proxy that is closed after the test.
func newProxy(t testing.TB, url string) *Proxy {
	t.Helper()
	p, err := New(url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	p.IdleTimeout = time.Hour // whether a connection can be reused must not depend on time
	return p
}

// httpUpstream starts an upstream with the handler h, and a proxyServer in front of it.
func httpUpstream(t testing.TB, via entryPoint, h http.HandlerFunc) *proxyServer {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = discardLog
	s.Start()
	t.Cleanup(s.Close)
	return newProxyServer(t, via, newProxy(t, s.URL))
}

// rawUpstream starts an upstream and returns its URL. For each connection, it runs
// script and then closes the connection.
func rawUpstream(t testing.TB, script func(net.Conn, *bufio.Reader)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var (
		mu     sync.Mutex
		open   = map[net.Conn]bool{}
		closed bool
		group  sync.WaitGroup
	)
	group.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			open[c] = true
			if closed {
				c.Close()
			}
			mu.Unlock()
			group.Go(func() {
				defer func() {
					c.Close()
					mu.Lock()
					delete(open, c)
					mu.Unlock()
				}()
				script(c, bufio.NewReader(c))
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		mu.Lock()
		closed = true
		for c := range open {
			c.Close()
		}
		mu.Unlock()
		group.Wait()
	})
	return "http://" + l.Addr().String()
}

// unusedURL returns a URL whose port refuses connections.
func unusedURL(t testing.TB) string {
	t.Helper()
	return "http://" + programtest.FreeAddr(t)
}

const okResponse = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

// respond sends the same response to every request.
func respond(response string) func(net.Conn, *bufio.Reader) {
	return func(c net.Conn, br *bufio.Reader) {
		for {
			if _, _, err := readRequest(br); err != nil {
				return
			}
			if _, err := io.WriteString(c, response); err != nil {
				return
			}
		}
	}
}

// respondOnce sends one response and closes the connection.
func respondOnce(response string) func(net.Conn, *bufio.Reader) {
	return func(c net.Conn, br *bufio.Reader) {
		if _, _, err := readRequest(br); err == nil {
			io.WriteString(c, response)
		}
	}
}

// readRequest reads a request with its body. It does not send 100 Continue.
func readRequest(br *bufio.Reader) (*http.Request, []byte, error) {
	r, err := http.ReadRequest(br)
	if err != nil {
		return nil, nil, err
	}
	body, err := io.ReadAll(r.Body)
	return r, body, err
}

// acceptRequest is readRequest with 100 Continue, if that is expected.
func acceptRequest(c net.Conn, br *bufio.Reader) (*http.Request, []byte, error) {
	r, err := http.ReadRequest(br)
	if err != nil {
		return nil, nil, err
	}
	if r.Header.Get("Expect") != "" {
		io.WriteString(c, "HTTP/1.1 100 Continue\r\n\r\n")
	}
	body, err := io.ReadAll(r.Body)
	return r, body, err
}

const (
	getX  = "GET /x HTTP/1.1\r\nHost: h\r\n\r\n"
	postX = "POST /x HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nhello"
)

// postN is a request with a body of n bytes.
func postN(n int) string {
	return fmt.Sprintf("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", n, strings.Repeat("x", n))
}

// send opens a connection to a server and writes a request.
func send(t testing.TB, s *httpservertest.Server, request string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(maxWait))
	if _, err := io.WriteString(c, request); err != nil {
		t.Fatal(err)
	}
	return c
}

// exchangeRaw sends a request and reads the final response.
func exchangeRaw(t testing.TB, s *httpservertest.Server, request string) (*http.Response, string, error) {
	t.Helper()
	method, _, _ := strings.Cut(request, " ")
	return readResponse(bufio.NewReader(send(t, s, request)), method)
}

// readResponse reads one final response with its body.
func readResponse(br *bufio.Reader, method string) (*http.Response, string, error) {
	for {
		res, err := http.ReadResponse(br, &http.Request{Method: method})
		if err != nil {
			return nil, "", err
		}
		if res.StatusCode < 200 {
			continue
		}
		body, err := io.ReadAll(res.Body)
		return res, string(body), err
	}
}

// get returns the response of a server and its body. If the body is incomplete, it also
// returns an error.
func get(t testing.TB, s *httpservertest.Server, path string) (*http.Response, string, error) {
	t.Helper()
	r, _ := http.NewRequest("GET", s.URL+path, nil)
	return do(t, s, r)
}

func do(t testing.TB, s *httpservertest.Server, r *http.Request) (*http.Response, string, error) {
	t.Helper()
	res, err := s.Client().Do(r)
	if err != nil {
		return nil, "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return res, string(body), err
}

// post returns a request with a body, which is optionally sent in chunks.
func post(s *httpservertest.Server, body io.Reader, chunked bool) *http.Request {
	r, err := http.NewRequest("POST", s.URL, body)
	if err != nil {
		panic(err)
	}
	if chunked {
		r.ContentLength, r.Body = -1, io.NopCloser(r.Body)
	}
	return r
}

func status(res *http.Response) string {
	if res == nil {
		return "no response"
	}
	return res.Status
}

func (p *idleConnPool) empty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.idle) == 0
}
