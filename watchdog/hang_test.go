package watchdog

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// lockingServer is a Watchdog without exec_timeout, whose server answers nothing between lock and unlock.
// It never answers /poll and /.
type lockingServer struct {
	*instance
	t        *testing.T
	locked   sync.RWMutex
	unlock   func()
	received atomic.Int32 // requests of clients
	checks   atomic.Int32 // fwatchdog's own requests

	pollsEverywhere, streamsEverywhere atomic.Bool
}

// With closes, the server ends a poll whose client has left, as Node does. Otherwise it does not notice that.
func startLockingServer(t *testing.T, closes bool, env ...string) *lockingServer {
	s := &lockingServer{t: t, unlock: func() {}}
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/events" {
			rw.Header().Set("Content-Type", "text/event-stream")
			rw.(http.Flusher).Flush()
		}
		switch r.URL.Path {
		case "*": // the test for HTTP/2
			return
		case "/", contract.HealthPath, "/ready":
			s.checks.Add(1)
		default:
			s.received.Add(1)
		}
		switch {
		case r.URL.Path == "/tokens":
			rw.Header().Set("Content-Type", "text/event-stream")
			for tick := time.Tick(10 * time.Millisecond); r.Context().Err() == nil; <-tick {
				io.WriteString(rw, "data: token\n\n")
				rw.(http.Flusher).Flush()
			}
			return
		case s.streamsEverywhere.Load() && r.URL.Path != "/poll":
			rw.(http.Flusher).Flush()
			<-t.Context().Done()
		case r.URL.Path == "/events", r.URL.Path == "/poll" && !closes, r.URL.Path == "/":
			<-t.Context().Done()
		case r.URL.Path == "/poll", s.pollsEverywhere.Load():
			<-r.Context().Done()
			panic(http.ErrAbortHandler)
		}
		s.locked.RLock()
		defer s.locked.RUnlock()
	}))
	t.Cleanup(server.Close)
	s.instance = start(t, mustConfig(t, ModeHTTP, append([]string{"port=0", "metrics_port=0", "listen_address=127.0.0.1", "healthcheck_interval=0",
		"TMPDIR=" + t.TempDir(), "max_memory=off", "upstream_url=" + server.URL, "exec_timeout=0", "shutdown_timeout=1ms"}, env...)...))
	t.Cleanup(func() { s.unlock() })
	return s
}

func (s *lockingServer) lock() {
	s.locked.Lock()
	s.unlock = sync.OnceFunc(s.locked.Unlock)
}

// begin returns when the server has the request.
func (s *lockingServer) begin(raw string) net.Conn {
	s.t.Helper()
	before := s.received.Load()
	conn := s.dial(s.t)
	io.WriteString(conn, raw)
	programtest.Eventually(s.t, "the server has the request", func() bool { return s.received.Load() > before })
	return conn
}

// leave disconnects, and returns when fwatchdog has noticed it.
func (s *lockingServer) leave(conn net.Conn) {
	s.t.Helper()
	logged := func() int {
		return strings.Count(s.output.String(), "/job") + strings.Count(s.output.String(), "/poll")
	}
	before := logged()
	conn.Close()
	programtest.Eventually(s.t, "the request is logged", func() bool { return logged() > before })
}

func (s *lockingServer) awaitChecks(n int32) {
	s.t.Helper()
	n += s.checks.Load()
	programtest.Eventually(s.t, "the server is checked", func() bool { return s.checks.Load() >= n })
}

func (s *lockingServer) awaitHealth(status int) {
	s.t.Helper()
	programtest.Eventually(s.t, "the liveness probe has its status", func() bool {
		r, _ := get(s.t, s.url+contract.HealthPath)
		return r.StatusCode == status
	})
}

func TestClientThatLeavesEndsTheExcuseOfASilentServer(t *testing.T) {
	t.Parallel()
	const upload = "POST /job HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\npart"
	for name, c := range map[string]struct {
		env, request string
		excused      bool
	}{
		"a request":       {"max_inflight=0", rawGet("/job"), false},
		"one with a slot": {"max_inflight=2", rawGet("/job"), false},
		"a light one":     {"light_requests=GET", rawGet("/job"), false},
		"a health check":  {"max_inflight=0", rawGet("/job", "User-Agent: ELB-HealthChecker/2.0"), true},
		"half an upload":  {"max_inflight=0", upload, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startLockingServer(t, false, "ready_path=/ready", c.env)
			s.lock()
			s.begin(rawGet("/job"))
			s.leave(s.begin(c.request))
			if excused := s.probes.readyPath.isOnlyBusy(); excused != c.excused {
				t.Errorf("the server counts as busy: %v", excused)
			}
		})
	}
}

func TestClientThatLeavesTheQueueSaysNothingAboutTheServer(t *testing.T) {
	t.Parallel()
	s := startLockingServer(t, false, "ready_path=/ready", "max_inflight=1", "max_queue=5")
	s.lock()
	s.begin(rawGet("/job"))
	conn := s.dial(t)
	io.WriteString(conn, rawGet("/job"))
	programtest.Eventually(t, "the request waits", func() bool { return s.admission.Stats().AnyWaiting })
	s.leave(conn)
	if !s.probes.readyPath.isOnlyBusy() {
		t.Error("the job no longer keeps the server ready")
	}
}

func TestResponseRestoresTheExcuseOfABusyServer(t *testing.T) {
	t.Parallel()
	s := startLockingServer(t, false, "ready_path=/ready", "light_requests=GET")
	s.leave(s.begin(rawGet("/poll")))
	get(t, s.url+"/page")
	s.lock()
	s.begin(rawGet("/job"))
	if !s.probes.readyPath.isOnlyBusy() {
		t.Error("the job does not keep the server ready")
	}
}

//test:slow
func TestStuckWithoutExecTimeoutUntilItAnswers(t *testing.T) {
	t.Parallel()
	for _, env := range []string{"max_inflight=0", "max_inflight=2", "light_requests=GET", "ready_path=/ready exec_timeout=1h"} {
		t.Run(env, func(t *testing.T) {
			t.Parallel()
			s := startLockingServer(t, false, append(strings.Fields(env), "stuck_timeout=1ms")...)
			_, _ = s.begin(rawGet("/events")).Read(make([]byte, 1))
			s.lock()
			s.leave(s.begin(rawGet("/job")))
			s.awaitHealth(http.StatusServiceUnavailable)
			s.unlock()
			s.awaitHealth(http.StatusOK)
		})
	}
}

//test:slow
func TestLongPollsThatClientsEndAreNotStuck(t *testing.T) {
	t.Parallel()
	for name, closes := range map[string]bool{"the server closes them": true, "the server does not notice": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startLockingServer(t, closes, "stuck_timeout=2s")
			programtest.Eventually(t, "the polls have outlasted stuck_timeout", func() bool {
				s.leave(s.begin(rawGet("/poll")))
				if reason := s.probes.stuckReason(); reason != "" {
					t.Fatal(reason)
				}
				return s.checks.Load() > 6
			})
		})
	}
}

//test:slow
func TestServerThatEndsItsPollsAtEveryPathIsNotStuck(t *testing.T) {
	t.Parallel()
	s := startLockingServer(t, true, "stuck_timeout=1ms")
	s.pollsEverywhere.Store(true)
	programtest.Eventually(t, "several checks have met a poll", func() bool {
		s.leave(s.begin(rawGet("/poll")))
		if reason := s.probes.stuckReason(); reason != "" {
			t.Fatal(reason)
		}
		return s.checks.Load() > 2
	})
}

//test:slow
func TestSignsOfLifeAreNoHang(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stuckTimeout string
		prepare      func(*lockingServer)
	}{
		"it still loads": {stuckTimeout: "2s", prepare: (*lockingServer).lock},
		"its only worker sends a stream": {stuckTimeout: "1ms", prepare: func(s *lockingServer) {
			go io.Copy(io.Discard, s.begin(rawGet("/tokens")))
			s.lock()
		}},
		"the check gets an endless response": {stuckTimeout: "1ms", prepare: func(s *lockingServer) { s.streamsEverywhere.Store(true) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startLockingServer(t, false, "stuck_timeout="+c.stuckTimeout)
			c.prepare(s)
			programtest.Eventually(t, "a check has ended", func() bool {
				s.leave(s.begin(rawGet("/poll")))
				if reason := s.probes.stuckReason(); reason != "" {
					t.Fatal(reason)
				}
				return s.checks.Load() > 1
			})
		})
	}
}

//test:slow
func TestServerThatNeverAnswersIsStuckAtLast(t *testing.T) {
	t.Parallel()
	s := startLockingServer(t, false, "stuck_timeout=1ms")
	s.lock()
	s.leave(s.begin(rawGet("/job")))
	s.awaitHealth(http.StatusServiceUnavailable)
}

//test:slow
func TestJobIsNotStuckWhileItsClientWaits(t *testing.T) {
	t.Parallel()
	s := startLockingServer(t, false, "stuck_timeout=1ms")
	s.lock()
	job := s.begin(rawGet("/job"))
	s.leave(s.begin(rawGet("/job")))
	s.awaitChecks(2)
	if reason := s.probes.stuckReason(); reason != "" {
		t.Fatal(reason)
	}
	s.leave(job)
	s.awaitHealth(http.StatusServiceUnavailable)
}
