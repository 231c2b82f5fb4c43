package fork

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestMain(m *testing.M) { os.Exit(programtest.RunNoLeaks(m)) }

// server is an HTTP server with a Handler. It translates errors into responses like
// fwatchdog.
type server struct {
	*httpservertest.Server
	config  *httpserver.Server
	t       *testing.T
	h       *Handler
	timeout time.Duration // of a request; 0 means none
	results chan error    // what Serve returned, in order
	stderr  *writeRecorder
	client  *http.Client
	// lingering, if set, gets the argument of Response.HoldSlotUntil.
	lingering chan<- (<-chan struct{})
}

type option func(*server)

func timeout(d time.Duration) option { return func(s *server) { s.timeout = d } }
func with(f func(*Handler)) option   { return func(s *server) { f(s.h) } }
func mode(m Mode) option             { return with(func(h *Handler) { h.Mode = m }) }

// readTimeout limits the time for the request.
func readTimeout(d time.Duration) option { return func(s *server) { s.config.ReadTimeout = d } }

// serveShell serves requests with /bin/sh -c script.
func serveShell(t *testing.T, script string, options ...option) *server {
	t.Helper()
	return serve(t, []string{"/bin/sh", "-c", script}, options...)
}

func serve(t *testing.T, command []string, options ...option) *server {
	t.Helper()
	reaper := process.NewReaper(false)
	t.Cleanup(reaper.Close)
	s := &server{t: t, results: make(chan error, 10000), stderr: new(writeRecorder)}
	s.h = &Handler{
		Reaper: reaper, Command: command, Environ: []string{"PATH=" + os.Getenv("PATH")},
		ContentType: "application/octet-stream", CGIHeaders: true, Stderr: s.stderr, LogBufferSize: 64 << 10,
		KillGrace: programtest.WaitTimeout, quietTime: 100 * time.Millisecond,
	}
	s.Server = httpservertest.Start(http.HandlerFunc(s.handle), func(config *httpserver.Server) {
		s.config = config
		for _, o := range options {
			o(s)
		}
	})
	t.Cleanup(s.Close)
	s.client = &http.Client{Transport: &http.Transport{DisableCompression: true}}
	t.Cleanup(s.client.CloseIdleConnections)
	return s
}

// inAllModes runs a test in each mode.
func inAllModes(t *testing.T, test func(*testing.T, Mode)) {
	for name, m := range map[string]Mode{"streaming": Streaming, "serializing": Serializing, "classic": Classic} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t, m) })
	}
}

// wrappedWriter is like the ResponseWriter that fwatchdog passes to Serve.
type wrappedWriter struct {
	http.ResponseWriter
	written   bool
	lingering chan<- (<-chan struct{}) // may be nil
}

func (w *wrappedWriter) RecordProgress()        {}
func (w *wrappedWriter) AsyncStderr() io.Writer { return nil }

func (w *wrappedWriter) SilenceExceeded() <-chan struct{} { return nil }

func (w *wrappedWriter) SetPaused(bool) time.Time { return time.Time{} }
func (w *wrappedWriter) HoldSlotUntil(done <-chan struct{}) {
	if w.lingering != nil {
		w.lingering <- done
	}
}

func (w *wrappedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
func (w *wrappedWriter) WriteHeader(status int) {
	w.written = true
	w.ResponseWriter.WriteHeader(status)
}
func (w *wrappedWriter) Write(p []byte) (int, error) {
	w.written = true
	return w.ResponseWriter.Write(p)
}

func (s *server) handle(rw http.ResponseWriter, r *http.Request) {
	w := &wrappedWriter{ResponseWriter: rw, lingering: s.lingering}
	var deadline time.Time
	timeout := s.timeout
	if d, err := time.ParseDuration(r.Header.Get("X-Timeout")); err == nil {
		timeout = d
	}
	if timeout > 0 {
		deadline = time.Now().Add(timeout)
	}
	err := s.h.Serve(w, r, deadline)
	s.results <- err
	if err == nil {
		return
	}
	if w.written || errors.Is(err, context.Canceled) {
		panic(http.ErrAbortHandler)
	}
	var bodyError *requestbody.Error
	var exit *ExitError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		http.Error(w, "timeout", http.StatusGatewayTimeout)
	case errors.As(err, &bodyError):
		http.Error(w, err.Error(), bodyError.Status)
	case errors.Is(err, ErrResponseTooLarge):
		http.Error(w, err.Error(), http.StatusBadGateway)
	case errors.As(err, &exit):
		w.WriteHeader(http.StatusInternalServerError)
		fmt.Fprintf(w, "%s\n%s", exit.Text, exit.Output)
	default:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// result returns what Serve returned for the next request.
func (s *server) result() error {
	s.t.Helper()
	select {
	case err := <-s.results:
		return err
	case <-time.After(programtest.WaitTimeout):
		s.t.Fatal("Serve did not return")
		return nil
	}
}

// post sends body, which can be nil, and returns the response.
func (s *server) post(body io.Reader, header ...string) (*http.Response, string, error) {
	s.t.Helper()
	request, err := http.NewRequest("POST", s.URL+"/path?a=b", body)
	if err != nil {
		s.t.Fatal(err)
	}
	request.Header.Set("Content-Type", "text/plain")
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := s.client.Do(request)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	out, err := io.ReadAll(response.Body)
	return response, string(out), err
}

// want posts body and checks the status and the response body.
func (s *server) want(body io.Reader, status int, text string) *http.Response {
	s.t.Helper()
	response, out, err := s.post(body)
	if err != nil {
		s.t.Fatal(err)
	}
	if response.StatusCode != status || out != text {
		s.t.Fatalf("response %d %.200q, want %d %.200q", response.StatusCode, out, status, text)
	}
	return response
}

// wantAborted posts and checks that the response ends with an error after text.
func (s *server) wantAborted(text string) {
	s.t.Helper()
	response, out, err := s.post(nil)
	if err == nil {
		s.t.Fatalf("complete response %d %.200q", response.StatusCode, out)
	}
	if out != text {
		s.t.Fatalf("aborted after %.200q, want %.200q (%v)", out, text, err)
	}
}

// dial opens a connection and sends text.
func (s *server) dial(text string) (net.Conn, *bufio.Reader) {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.Listener.Addr().String())
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	_, _ = io.WriteString(conn, text)
	return conn, bufio.NewReader(conn)
}

// running reports whether a process runs; a zombie does not.
func running(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return !strings.HasPrefix(rest, "Z")
}

// pidFile is a file into which a script writes a pid.
type pidFile string

func newPidFile(t *testing.T) pidFile { return pidFile(filepath.Join(t.TempDir(), "pid")) }

func (f pidFile) written() bool {
	info, err := os.Stat(string(f))
	return err == nil && info.Size() > 0
}

// read waits until the pid is written.
func (f pidFile) read(t *testing.T) (pid int) {
	t.Helper()
	programtest.Eventually(t, "a pid in "+string(f), func() bool {
		text, _ := os.ReadFile(string(f))
		line, complete := strings.CutSuffix(string(text), "\n")
		var err error
		pid, err = strconv.Atoi(line)
		return complete && err == nil
	})
	return pid
}

// killPids kills the processes whose pids are in text.
func killPids(text string) {
	for field := range strings.FieldsSeq(text) {
		if pid, _ := strconv.Atoi(field); pid > 1 {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// writeRecorder records each Write.
type writeRecorder struct {
	mu     sync.Mutex
	writes []string
}

func (b *writeRecorder) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = append(b.writes, string(p))
	return len(p), nil
}

func (b *writeRecorder) lines() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]string(nil), b.writes...)
}

func (b *writeRecorder) String() string { return strings.Join(b.lines(), "") }
