package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/test/support/programtest"
)

// asyncRequest returns a request as the queue makes it from a stored call.
func asyncRequest(ctx context.Context, method, target, body string, header ...string) *http.Request {
	r, err := http.NewRequestWithContext(ctx, method, "http://function/", strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	r.RequestURI, r.Host = target, "a.host"
	for i := 0; i < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	return r
}

func describe(a queue.Response) string {
	return fmt.Sprintf("began %v, status %d, reason %q, refused %v, %d bytes %.60q", a.Began, a.Status, a.Reason, a.Refused, a.Size, a.Body)
}

func TestDeliver(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	e := s.start("f", startWatchdog(t, "one", "max_inflight=2").pod)

	a := s.g.Deliver(e, asyncRequest(t.Context(), "PROPFIND", "/request?a=%2F&b", "hello", "X-Many", "1", "X-Many", "2",
		"X-Call-Id", "mine", "X-Start-Time", "42", "X-Retry", "3", "X-Weir-Try", "9", "X-Forwarded-For", "10.0.0.1", "X-Forwarded-Host", "first"), 1<<20, nil)
	if !a.Began || a.Status != 200 || a.Reason != "" || a.Refused || a.Took <= 0 || a.Size != int64(len(a.Body)) {
		t.Fatal(describe(a))
	}
	var got receivedRequest
	if err := json.Unmarshal(a.Body, &got); err != nil {
		t.Fatal(err)
	}
	h := got.Header
	if got.Method != "PROPFIND" || got.URI != "/request?a=%2F&b" || got.Host != "a.host" || got.Body != 5 ||
		strings.Join(h["X-Many"], ",") != "1,2" || h.Get("X-Call-Id") != "mine" || h.Get("X-Start-Time") != "42" || h.Get("X-Retry") != "3" ||
		h.Get("X-Weir-Try") != "" || h.Get("X-Forwarded-For") != "10.0.0.1" || h.Get("X-Forwarded-Host") != "first" {
		t.Errorf("the handler received %+v", got)
	}
	if a.Header.Get("X-Call-Id") != "mine" || a.Header.Get("X-Duration-Seconds") == "" || a.Header.Get("Connection") != "" {
		t.Errorf("response header %v", a.Header)
	}

	// weir names no client in a callback to a function, so fwatchdog names weir.
	a = s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/request", ""), 1<<20, nil)
	got = receivedRequest{}
	if err := json.Unmarshal(a.Body, &got); err != nil {
		t.Fatal(err)
	}
	if v := got.Header["X-Forwarded-For"]; len(v) != 1 || v[0] != "127.0.0.1" {
		t.Errorf("the handler received %+v", got)
	}

	// A request body longer than the proxy buffers, and a response body longer
	// than the limit.
	long := strings.Repeat("0123456789", 200_000)
	if a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/echo", long), 12, nil); a.Status != 200 || a.Size != 2_000_000 || string(a.Body) != "012345678901" {
		t.Error(describe(a))
	}
	if a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/echo", "x"), 0, nil); a.Status != 200 || a.Size != 1 || len(a.Body) != 0 {
		t.Error(describe(a))
	}
	// A handler's own 429 is not a rejection.
	if a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/status?code=429", ""), 99, nil); !a.Began || a.Status != 429 || a.Reason != "" || a.Refused || string(a.Body) != "from the handler" {
		t.Error(describe(a))
	}
	s.awaitIdle("f")
}

// occupy uses the only slot of a pod until release is called. It connects to the pod
// directly, so the gateway does not know of the request.
func (s *serverFixture) occupy(pod function.Pod) (release func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		r, _ := http.NewRequestWithContext(ctx, "POST", "http://"+pod.Addr+"/sleep?for=1h", nil)
		if res, err := http.DefaultTransport.RoundTrip(r); err == nil {
			res.Body.Close()
		}
	}()
	programtest.Eventually(s.t, "the pod is full", func() bool {
		res, err := s.client.Get("http://" + pod.Addr + "/_/ready")
		if err != nil {
			return false
		}
		res.Body.Close()
		return res.StatusCode == 429
	})
	return func() { cancel(); <-done }
}

// TestDeliverRejected: if no handler has received a call, it does not count as an
// attempt.
func TestDeliverRejected(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = 300 * time.Millisecond })
	asleep := s.put("asleep", 0)
	if a := s.g.Deliver(asleep, asyncRequest(t.Context(), "POST", "/", "x"), 99, nil); a.Began || a.Status != 503 || a.Reason != "not_started" || a.Header.Get("Retry-After") == "" || a.Refused {
		t.Errorf("no pod: %s", describe(a))
	}
	if s.WakeCount() == 0 {
		t.Error("the function was not woken")
	}
	s.awaitIdle("asleep")

	one := startWatchdog(t, "one", "max_inflight=1")
	e := s.start("f", one.pod)
	release := s.occupy(one.pod)
	defer release()
	if a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/request", "x"), 99, nil); a.Began || a.Status != 429 || a.Reason != "inflight" || !a.Refused {
		t.Errorf("the pod is full: %s", describe(a))
	}
	s.fleet.Delete(e.Function().Ref)
	if a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/", "x"), 99, nil); a.Began || a.Status < 400 || a.Reason == "" {
		t.Errorf("the function is deleted: %s", describe(a))
	}
}

// TestDeliverAfterRejection: a call that a pod rejected is sent again once the
// pod has a free slot, also if the pod has not responded to probes.
func TestDeliverAfterRejection(t *testing.T) {
	t.Parallel()
	for name, assumed := range map[string]bool{"watchdog": false, "assumed to have none": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServerFixture(t, nil)
			one := startWatchdog(t, "one", "max_inflight=1")
			e := s.start("f", one.pod)
			release := s.occupy(one.pod)
			defer release()
			if assumed {
				e.Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, Assumed: true, HasFreeSlot: true})
			}
			answers := make(chan queue.Response, 1)
			go func() { answers <- s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/request", "x"), 99, nil) }()
			programtest.Eventually(t, "the pod rejects the call", func() bool {
				return s.demand("f").Pods["one"].Rejected > 0
			})
			release()
			if a := <-answers; !a.Began || a.Status != 200 || !a.Refused || a.Reason != "" {
				t.Error(describe(a))
			}
			s.awaitIdle("f")
		})
	}
}

// TestDeliverBrokenConnection: if a handler may have received a call, it counts as an
// attempt.
func TestDeliverBrokenConnection(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	var attempts atomic.Int64
	canceled := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("/none", func(http.ResponseWriter, *http.Request) {
		attempts.Add(1)
		panic(http.ErrAbortHandler)
	})
	mux.HandleFunc("/half", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "10")
		w.Header().Set("X-Half", "yes")
		fmt.Fprint(w, "half")
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	mux.HandleFunc("/wait", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		attempts.Add(1)
		<-r.Context().Done()
		close(canceled)
	})
	mux.HandleFunc("/trailer", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Link", "</early>")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Set("Trailer", "X-End")
		w.Header().Set("Keep-Alive", "timeout=5")
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, "whole")
		w.Header().Set("X-End", "end")
	})
	e := s.start("f", noWatchdogPod(t, "one", mux))
	for _, c := range []struct {
		method, path string
		attempts     int64
	}{{"POST", "/none", 1}, {"GET", "/none", 1}, {"POST", "/half", 0}, {"GET", "/half", 0}} {
		attempts.Store(0)
		a := s.g.Deliver(e, asyncRequest(t.Context(), c.method, c.path, ""), 99, nil)
		if !a.Began || a.Status != 502 || a.Reason != "cut" || a.Header.Get("X-Half") != "" || bytes.Contains(a.Body, []byte("half")) || attempts.Load() != c.attempts {
			t.Errorf("%s %s, %d attempts: %s", c.method, c.path, attempts.Load(), describe(a))
		}
	}
	if a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/trailer", ""), 99, nil); a.Status != 201 || string(a.Body) != "whole" || a.Reason != "" ||
		a.Header.Get("X-End") != "" || a.Header.Get("Keep-Alive") != "" || a.Header.Get("Trailer") != "" {
		t.Errorf("%s, %v", describe(a), a.Header)
	}

	ctx, cancel := context.WithCancel(t.Context())
	attempts.Store(0)
	answers := make(chan queue.Response, 1)
	go func() { answers <- s.g.Deliver(e, asyncRequest(ctx, "POST", "/wait", "x"), 99, nil) }()
	programtest.Eventually(t, "the handler has the call", func() bool { return attempts.Load() == 1 })
	cancel()
	if a := <-answers; !a.Began || a.Status != 499 || a.Reason != "cancelled" || a.Size != 0 {
		t.Errorf("canceled while running: %s", describe(a))
	}
	select {
	case <-canceled:
	case <-time.After(programtest.WaitTimeout):
		t.Error("the handler does not notice the cancellation")
	}

	asleep := s.put("asleep", 0)
	ctx, cancel = context.WithCancel(t.Context())
	go func() { answers <- s.g.Deliver(asleep, asyncRequest(ctx, "POST", "/wait", "x"), 99, nil) }()
	programtest.Eventually(t, "the call waits", func() bool { return s.g.dispatch.RequestsInProgress() == 1 })
	cancel()
	if a := <-answers; a.Began || a.Status != 499 || a.Reason != "cancelled" {
		t.Errorf("canceled while waiting: %s", describe(a))
	}
	s.awaitIdle("f")
	s.awaitIdle("asleep")
}

func TestDeliverWakes(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	e := s.put("f", 0)
	answers := make(chan queue.Response, 1)
	go func() { answers <- s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/echo", "here"), 99, nil) }()
	programtest.Eventually(t, "the function is woken", func() bool { return s.WakeCount() == 1 })
	s.put("f", 1, startWatchdog(t, "one", "max_inflight=3").pod)
	if a := <-answers; !a.Began || a.Status != 200 || string(a.Body) != "here" {
		t.Error(describe(a))
	}
	s.awaitIdle("f")
}

// TestDeliverPanic: Deliver recovers from panics, because no http.Server does.
func TestDeliverPanic(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.Log = slog.New(panickingLog{c.Log.Handler()}) })
	e := s.start("f", noWatchdogPod(t, "one", functionHandler()))
	a := s.g.Deliver(e, asyncRequest(t.Context(), "POST", "/echo", "x"), 99, nil)
	if !a.Began || a.Status != 502 || a.Reason != "cut" || a.Size != 0 || !strings.Contains(s.log.String(), "panic in the log") {
		t.Error(describe(a))
	}
	s.awaitIdle("f")
}

// panickingLog panics at the log line of a request.
type panickingLog struct{ slog.Handler }

func (h panickingLog) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "request" {
		panic("panic in the log")
	}
	return h.Handler.Handle(ctx, r)
}

// TestTwoGatewaysDeliver: two gateways do not exceed the limits of the pods, so pods reject
// almost no calls, although both always have more calls than the pods can run.
//
//test:slow
func TestTwoGatewaysDeliver(t *testing.T) {
	t.Parallel()
	calls := int64(programtest.Rounds(200, 1000, 10_000))
	s := newServerFixture(t, nil)
	e := s.start("f", startWatchdog(t, "one", "max_inflight=5").pod, startWatchdog(t, "two", "max_inflight=5").pod)
	var sent, rejected, failed atomic.Int64
	var senders sync.WaitGroup
	for rank := range 2 {
		cfg := s.g.cfg
		cfg.Share = func() (int, int) { return rank, 2 }
		g, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer g.Close()
		for range 8 {
			senders.Go(func() {
				for sent.Add(1) <= calls {
					a := g.Deliver(e, asyncRequest(t.Context(), "POST", "/sleep?for=10ms", "x"), 99, nil)
					if a.Refused {
						rejected.Add(1)
					}
					if !a.Requeue && (!a.Began || a.Status != 200) {
						failed.Add(1)
					}
				}
			})
		}
	}
	senders.Wait()
	if rejected.Load() > calls/20 || failed.Load() > 0 {
		t.Errorf("of %d calls %d were rejected and %d failed", calls, rejected.Load(), failed.Load())
	}
}

func TestRequeuedCallIsNoWarning(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	e := s.start("f", startWatchdog(t, "one", "max_inflight=1").pod)
	requeued := 0
	for rank := range 2 {
		cfg := s.g.cfg
		cfg.Share = func() (int, int) { return rank, 2 }
		g, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer g.Close()
		if g.Deliver(e, asyncRequest(t.Context(), "POST", "/sleep?for=1ms", "x"), 99, nil).Requeue {
			requeued++
		}
	}
	if log := s.log.String(); requeued != 1 || strings.Contains(log, "reason=share") {
		t.Errorf("%d calls were requeued, want 1 without a warning:\n%s", requeued, log)
	}
}
