package watchdog

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// oneWorker is a server whose ready_path has passed once. It answers further checks when the test says so.
type oneWorker struct {
	t       *testing.T
	check   *readyPathCheck
	answers chan int // 0 refuses the connection
	busy    atomic.Bool
}

func startOneWorker(t *testing.T) *oneWorker {
	s := &oneWorker{t: t, answers: make(chan int, 1)}
	s.check = &readyPathCheck{
		target:     &url.URL{Path: "/ready"},
		run:        s.serve,
		timeout:    30 * time.Second,
		busy:       func(time.Time) bool { return s.busy.Load() },
		onResponse: func(int) {},
	}
	t.Cleanup(func() { time.Sleep(s.check.timeout) }) // ends the last request
	s.answer(http.StatusOK)
	s.wantProbe(http.StatusOK)
	time.Sleep(time.Second)
	return s
}

func (s *oneWorker) serve(w http.ResponseWriter, r *http.Request) error {
	select {
	case status := <-s.answers:
		if status == 0 {
			return errors.New("connection refused")
		}
		w.WriteHeader(status)
		return nil
	case <-r.Context().Done():
		return r.Context().Err()
	}
}

func (s *oneWorker) answer(status int) {
	s.answers <- status
	synctest.Wait()
}

// wantProbe waits for one second, as the kubelet does.
func (s *oneWorker) wantProbe(want int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	if status, reason := s.check.status(ctx); status != want {
		s.t.Fatalf("got %d (%s), want %d", status, reason, want)
	}
}

func TestBusyServerStaysReadyBeyondTheTimeoutOfItsCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startOneWorker(t)
		s.busy.Store(true)
		for range 300 {
			s.wantProbe(http.StatusOK)
			time.Sleep(100 * time.Millisecond)
		}
		if status := s.check.freshStatus(t.Context()); status != http.StatusServiceUnavailable {
			t.Errorf("a start would take the silence for %d", status)
		}
	})
}

func TestLateFailureOfBusyServerCounts(t *testing.T) {
	for answer, want := range map[int]int{http.StatusTeapot: http.StatusTeapot, 0: http.StatusServiceUnavailable} {
		synctest.Test(t, func(t *testing.T) {
			s := startOneWorker(t)
			s.busy.Store(true)
			s.wantProbe(http.StatusOK)
			time.Sleep(10 * time.Second)
			s.answer(answer)
			s.wantProbe(want)
			time.Sleep(time.Second)
			s.wantProbe(http.StatusServiceUnavailable) // the next check has no answer yet
		})
	}
}

func TestRequestsDoNotMakeASilentServerReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startOneWorker(t)
		s.wantProbe(http.StatusServiceUnavailable)
		time.Sleep(s.check.timeout)
		s.busy.Store(true)
		s.wantProbe(http.StatusServiceUnavailable)
	})
}

// startAndHang returns a watchdog whose server has been ready, and answers nothing any more.
func startAndHang(t *testing.T, env ...string) *instance {
	var hangs atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if hangs.Load() {
			<-t.Context().Done()
		}
	}))
	t.Cleanup(server.Close)
	env = append(env, "port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR="+t.TempDir(), "max_memory=off",
		"upstream_url="+server.URL, "ready_path=/ready")
	w := start(t, mustConfig(t, ModeHTTP, env...))
	hangs.Store(true)
	return w
}

func TestProbeDoesNotWaitForBusyServer(t *testing.T) {
	t.Parallel()
	for _, light := range []string{"", "/job"} {
		w := startAndHang(t, "exec_timeout=1h", "light_requests="+light)
		io.WriteString(w.dial(t), rawGet("/job"))
		programtest.Eventually(t, "the job runs", func() bool { return w.runningCount() == 1 })
		programtest.Eventually(t, "a probe passes without the server", func() bool {
			r, reason := get(t, w.url+contract.ReadyPath)
			return r.StatusCode == http.StatusOK && strings.Contains(reason, "busy")
		})
	}
}

func TestNewRequestsDoNotExcuseAServerAfterATimeout(t *testing.T) {
	t.Parallel()
	w := startAndHang(t, "exec_timeout=200ms")
	passed := time.Now()
	get(t, w.url+"/job")
	programtest.Eventually(t, "a request runs, and the server does not count as busy", func() bool {
		io.WriteString(w.dial(t), rawGet("/job"))
		return !w.probes.isBusyWithRequests(passed) && w.runningCount() > 1
	})
}

func TestReadyPathAsURLSetsHostAndScheme(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		"/up?deep=1":                     "localhost  /up?deep=1",
		"https://shop.example/up?deep=1": "shop.example https /up?deep=1",
		"http://shop.example:8000":       "shop.example:8000 http /",
	} {
		var got atomic.Value
		startInproc(t, func(_ http.ResponseWriter, r *http.Request) {
			got.Store(r.Host + " " + r.Header.Get("X-Forwarded-Proto") + " " + r.URL.String())
		}, "ready_path="+setting)
		if got.Load() != want {
			t.Errorf("%s: the handler got %q, want %q", setting, got.Load(), want)
		}
	}
}

func FuzzParseReadyPath(f *testing.F) {
	for _, seed := range []string{"/up", "//up", "https://shop.example/up?a=1", "http://[::1]:80", "https://a@b/"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, setting string) {
		target, ok := parseReadyPath(setting)
		if !ok {
			return
		}
		r := newReadyPathRequest(t.Context(), target)
		if r.Host == "" || !strings.HasPrefix(r.RequestURI, "/") {
			t.Errorf("%q gives the host %q and the target %q", setting, r.Host, r.RequestURI)
		}
	})
}

func TestIdleWebSocketDoesNotExcuseAHungServer(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			return
		}
		conn, _, _ := http.NewResponseController(rw).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		io.Copy(io.Discard, conn)
	}))
	t.Cleanup(server.Close)
	w := start(t, mustConfig(t, ModeHTTP, "port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR="+t.TempDir(), "max_memory=off", "upstream_url="+server.URL))
	conn := w.dial(t)
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if w.probes.isBusyWithRequests(time.Now()) {
		t.Error("the WebSocket counts as a running request")
	}
	conn.Close()
	programtest.Eventually(t, "the connection no longer counts", func() bool { return w.chain.Upgraded.Load() == 0 })
}
