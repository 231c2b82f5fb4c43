package watchdog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/logs"
	"github.com/weir-run/weir/test/support/programtest"
)

// instance is a Watchdog in this process that serves until the test ends.
type instance struct {
	*Watchdog
	url      string
	metrics  string
	output   *programtest.Log
	shutDown context.CancelFunc
	result   chan error // of Run
}

// startInproc serves h with the given settings (NAME=value).
func startInproc(t testing.TB, h http.HandlerFunc, env ...string) *instance {
	t.Helper()
	env = append([]string{"port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR=" + t.TempDir()}, env...)
	cfg, err := FromEnv(env, ModeInproc)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Handler = h
	return start(t, cfg)
}

func start(t testing.TB, cfg Config) *instance {
	t.Helper()
	w, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	i := &instance{Watchdog: w, output: new(programtest.Log), result: make(chan error, 1)}
	w.Stdout, w.Stderr = i.output, i.output
	if err := w.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	i.shutDown = cancel
	i.url = fmt.Sprintf("http://127.0.0.1:%d", w.Port())
	i.metrics = fmt.Sprintf("http://127.0.0.1:%d/metrics", w.MetricsPort())
	go func() { i.result <- w.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		i.wait(t)
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	})
	programtest.Eventually(t, "the watchdog is ready", func() bool {
		resp, err := http.Get(i.url + contract.ReadyPath)
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
	return i
}

// wait returns the result of Run. It may be called more than once.
func (i *instance) wait(t testing.TB) error {
	t.Helper()
	select {
	case err := <-i.result:
		i.result <- err
		return err
	case <-time.After(programtest.WaitTimeout):
		t.Error("Run did not return")
		return nil
	}
}

func (i *instance) dial(t testing.TB) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(i.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(programtest.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	return conn.(*net.TCPConn)
}

func get(t testing.TB, url string, header ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Logf("body: %v", err)
	}
	return resp, string(body)
}

// occupy sends n requests. The handler must send to entered for each of them. The returned
// function waits for the responses.
func occupy(t testing.TB, url string, n int, entered <-chan struct{}) (wait func()) {
	t.Helper()
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			resp, err := http.Get(url)
			if err != nil {
				t.Error(err)
				return
			}
			resp.Body.Close()
		})
		<-entered
	}
	return all.Wait
}

func TestTwoWatchdogsInOneProcess(t *testing.T) {
	t.Parallel()
	one := startInproc(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "one") })
	two := startInproc(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "two") })
	if _, body := get(t, one.url); body != "one" {
		t.Error(body)
	}
	if _, body := get(t, two.url); body != "two" {
		t.Error(body)
	}
	if _, body := get(t, two.metrics); !strings.Contains(body, `http_requests_total{code="200",method="get"} 1`) {
		t.Error("the watchdogs share their metrics")
	}
}

func TestExitCode(t *testing.T) {
	for _, c := range []struct {
		err  error
		want int
	}{
		{nil, 0},
		{fmt.Errorf("x: %w", &ExitError{Code: 42}), 42},
		{fmt.Errorf("x: %w", ErrNotFound), 127},
		{fmt.Errorf("x: %w", ErrNotExecutable), 126},
		{ErrKilled, 137},
		{errors.New("port in use"), 1},
	} {
		if got := ExitCode(c.err); got != c.want {
			t.Errorf("%v: %d, want %d", c.err, got, c.want)
		}
	}
}

func TestDrainClosesIdleConnections(t *testing.T) {
	t.Parallel()
	entered, leave := make(chan struct{}), make(chan struct{})
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			entered <- struct{}{}
			<-leave
		}
	})
	conn := w.dial(t)
	responses := bufio.NewReader(conn)
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if resp, err := http.ReadResponse(responses, nil); err != nil || resp.StatusCode != http.StatusOK || resp.Close {
		t.Fatalf("%v %v", resp, err)
	}
	wait := occupy(t, w.url+"/slow", 1, entered)
	w.shutDown()
	if _, err := responses.ReadByte(); err != io.EOF {
		t.Errorf("the idle connection: %v", err)
	}
	close(leave)
	wait()
}

func TestCloseReturnsIfNobodyReadsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &Watchdog{}
		read := make(chan struct{})
		defer close(read)
		w.stdout, w.stderr = logs.New(io.Discard), logs.New(writerFunc(func(p []byte) (int, error) { <-read; return len(p), nil }))
		fmt.Fprintln(w.stderr, "never read")
		if err := w.Close(); err == nil {
			t.Error("lines were lost, but Close returned no error")
		}
	})
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// A program that fills a Config itself does not set the fields that it does not know.
func TestConfigWithoutLogLevel(t *testing.T) {
	i := start(t, Config{
		Mode: ModeInproc, Handler: http.NotFoundHandler(), WriteTimeout: time.Minute, SuppressLock: true,
		LogBufferSize: -1, LogFormat: "text",
	})
	if resp, _ := get(t, i.url); resp.StatusCode != http.StatusNotFound {
		t.Errorf("status %d, want that of the handler", resp.StatusCode)
	}
}
