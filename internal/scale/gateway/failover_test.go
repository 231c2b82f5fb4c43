package gateway

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// load sends requests from several clients until stop, and counts the responses.
type load struct {
	s       *serverFixture
	stopped atomic.Bool
	clients sync.WaitGroup

	mu     sync.Mutex
	codes  map[int]int // -1 counts broken connections
	errors []string    // the first responses other than 200
}

func (s *serverFixture) startLoad(clients int, method, path string) *load {
	l := &load{s: s, codes: map[int]int{}}
	for range clients {
		l.clients.Go(func() {
			for !l.stopped.Load() {
				var body io.Reader
				if method == "POST" {
					body = strings.NewReader("hello")
				}
				res, err := s.send(method, path, body)
				if err != nil {
					res.code = -1
				}
				l.mu.Lock()
				l.codes[res.code]++
				if res.code != 200 && len(l.errors) < 5 {
					l.errors = append(l.errors, fmt.Sprintf("%d %v %q", res.code, err, res.body))
				}
				l.mu.Unlock()
			}
		})
	}
	return l
}

func (l *load) successes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.codes[200]
}

// await waits for n more successful responses.
func (l *load) await(n int) {
	l.s.t.Helper()
	n += l.successes()
	programtest.Eventually(l.s.t, "more requests succeed", func() bool { return l.successes() >= n })
}

func (l *load) stop() map[int]int {
	l.stopped.Store(true)
	l.clients.Wait()
	return l.codes
}

// checkSuccess stops the load, and checks that all requests succeeded.
func (l *load) checkSuccess() {
	l.s.t.Helper()
	if codes := l.stop(); len(codes) != 1 || codes[200] == 0 {
		l.s.t.Errorf("status codes %v; %q", codes, l.errors)
	}
}

func TestBurstFromZero(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.put("f", 0)
	s.OnWake = func(_ context.Context, _ function.Ref, replicas int) error {
		s.put("f", replicas)
		return nil
	}
	requests := programtest.Rounds(60, 300, 3000)
	var all sync.WaitGroup
	for i := range requests {
		all.Go(func() {
			body := []byte("hello")
			if i%10 == 0 {
				body = make([]byte, 1<<20)
			}
			res, err := s.send("POST", "/f/request", bytes.NewReader(body))
			var got receivedRequest
			if err != nil || res.code != 200 || json.Unmarshal([]byte(res.body), &got) != nil || got.Body != len(body) {
				t.Errorf("request %d: %v, status %d, %.200q", i, err, res.code, res.body)
			}
		})
	}
	s.awaitQueued("f", requests)
	s.put("f", 1, startWatchdog(t, "new", "max_inflight=20").pod)
	all.Wait()
	s.awaitIdle("f")
	if d := s.demand("f"); int(d.Requests) != requests || int(d.Pods["new"].Attempts) != requests {
		t.Errorf("%+v", d)
	}
	for range 20 {
		if res := s.mustSend("POST", "/f/request", strings.NewReader("hello")); res.code != 200 {
			t.Errorf("a request to the running function: %d", res.code)
		}
	}
	if wakes, scales := s.TakeCalls(); len(wakes) != 1 || scales != nil {
		t.Errorf("calls of the provider: %v, %v; want one wake", wakes, scales)
	}
}

func TestPodKilledUnderLoad(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	one, two, three := startWatchdog(t, "one", "max_inflight=8"), startWatchdog(t, "two", "max_inflight=8"), startWatchdog(t, "three", "max_inflight=8")
	s.start("f", one.pod, two.pod)
	gets := s.startLoad(4, "GET", "/f/sleep?for=20ms")
	posts := s.startLoad(4, "POST", "/f/sleep?for=20ms")
	gets.await(20)
	one.Kill()
	gets.await(20)
	s.put("f", 2, two.pod, three.pod) // the provider replaces the pod later
	gets.await(20)
	two.Kill()
	gets.await(20)
	gets.checkSuccess()
	codes := posts.stop()
	for code := range codes {
		if code != 200 && code != 502 {
			t.Errorf("status codes of POST %v; %q", codes, posts.errors)
		}
	}
	if codes[502] > 8 {
		t.Errorf("%d POST requests failed, but at most 8 were at a pod when it died", codes[502])
	}
	s.awaitIdle("f")
}

func TestPodDrainsUnderLoad(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	one, two := startWatchdog(t, "one", "max_inflight=8", "healthcheck_interval=100ms"), startWatchdog(t, "two", "max_inflight=8")
	s.start("f", one.pod, two.pod)
	posts := s.startLoad(8, "POST", "/f/sleep?for=5ms")
	posts.await(50)
	one.Signal(syscall.SIGTERM)
	<-one.Ended
	posts.await(50)
	posts.checkSuccess()
	s.awaitIdle("f")
}

// TestScaledToZeroUnderLoad: no request is lost if the function is scaled to zero
// while requests arrive.
func TestScaledToZeroUnderLoad(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	var mu sync.Mutex
	var current *watchdogPod
	started := 0
	s.OnWake = func(context.Context, function.Ref, int) error {
		mu.Lock()
		defer mu.Unlock()
		if s.fleet.Get(fleettest.RefOf("f")).Function().Replicas == 0 {
			started++
			current = startWatchdog(t, fmt.Sprintf("p%d", started), "max_inflight=4", "healthcheck_interval=50ms")
			s.put("f", 1, current.pod)
		}
		return nil
	}
	s.put("f", 0)
	posts := s.startLoad(8, "POST", "/f/sleep?for=5ms")
	rounds := programtest.Rounds(1, 3, 30)
	for range rounds {
		posts.await(30)
		mu.Lock()
		old := current
		old.Signal(syscall.SIGTERM)
		stopping := old.pod
		stopping.Stopping = true
		s.put("f", 0, stopping)
		mu.Unlock()
		<-old.Ended
	}
	posts.await(30)
	posts.checkSuccess()
	if n := s.WakeCount(); n != rounds+1 {
		t.Errorf("%d wakes, want %d", n, rounds+1)
	}
	s.awaitIdle("f")
}

// TestTwoGatewaysShareAPod: two gateways that do not know of each other send too
// many requests to a pod. They retry the rejected ones, so no client sees a 429.
//
//test:slow
func TestTwoGatewaysShareAPod(t *testing.T) {
	t.Parallel()
	pod := startWatchdog(t, "w", "max_inflight=3").pod
	var loads []*load
	for range 2 {
		s := newServerFixture(t, nil)
		s.start("f", pod)
		loads = append(loads, s.startLoad(6, "POST", "/f/sleep?for=2ms"))
	}
	for _, l := range loads {
		l.await(100)
	}
	programtest.Eventually(t, "the pod rejects requests", func() bool {
		rejected := uint64(0)
		for _, l := range loads {
			rejected += l.s.demand("f").Pods["w"].Rejected
		}
		return rejected > 0
	})
	for _, l := range loads {
		l.checkSuccess()
		l.s.awaitIdle("f")
	}
}

// TestPodRejectsUntilTimeout: if the pods are full until HoldTime is over, the
// client gets the response of a pod.
func TestPodRejectsUntilTimeout(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(holdTime time.Duration) bool {
		s := newServerFixture(t, func(c *Config) { c.HoldTime = holdTime })
		pod := startWatchdog(t, "w", "max_inflight=1")
		s.start("f", pod.pod)
		defer s.occupy(pod.pod)()
		start := time.Now()
		res := s.mustSend("POST", "/f/echo", strings.NewReader("hello"))
		if res.code == 503 { // HoldTime was over before the pod was tried
			return false
		}
		if res.code != 429 || res.header.Get("X-Watchdog-Reject") != "inflight" || res.header.Get("Retry-After") == "" || res.header.Get("X-Call-Id") == "" {
			t.Errorf("%+v", res)
		}
		if waited := time.Since(start); waited < holdTime {
			t.Errorf("rejected after %v, before HoldTime was over", waited)
		}
		s.awaitIdle("f")
		return true
	})
}

// killHandler kills the handler of a fwatchdog while the fwatchdog itself is
// stopped, so that requests still arrive there. resume lets the fwatchdog
// continue and reject them. It does not exit before finish is called, except
// after a timeout of two seconds.
func killHandler(t *testing.T, pod *watchdogPod) (resume, finish func()) {
	t.Helper()
	// This request keeps the fwatchdog alive: with buffer_http its handler gets
	// nothing before the body is complete.
	slow, err := net.Dial("tcp", pod.pod.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = slow.Close() })
	_ = slow.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	fmt.Fprint(slow, "POST /echo HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n")
	if line, err := bufio.NewReader(slow).ReadString('\n'); !strings.Contains(line, " 100 ") {
		t.Fatalf("response to the slow request: %q, %v", line, err)
	}
	pod.Signal(syscall.SIGSTOP)
	programtest.Eventually(t, "the fwatchdog is stopped", func() bool { return programtest.Stopped(pod.Pid()) })
	handlers := programtest.Descendants(pod.Pid())
	if len(handlers) == 0 {
		t.Fatal("the fwatchdog has no handler")
	}
	for _, handler := range handlers {
		handler.Kill()
		programtest.Eventually(t, "the handler is dead", handler.Gone)
	}
	return func() { pod.Signal(syscall.SIGCONT) }, func() { _, _ = io.WriteString(slow, "hello") }
}

// sendAll sends n POST requests and waits until all are at a pod.
func (s *serverFixture) sendAll(n int, check func(response)) *sync.WaitGroup {
	s.t.Helper()
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			body := fmt.Sprint("request ", i)
			res, err := s.send("POST", "/f/echo", strings.NewReader(body))
			if err != nil || res.code == 200 && res.body != body {
				s.t.Errorf("request %d: %+v, %v", i, res, err)
				return
			}
			check(res)
		})
	}
	programtest.Eventually(s.t, "all requests are at the pod", func() bool { return s.demand("f").Running == n })
	return &all
}

// TestDeadHandler: requests that a fwatchdog receives after its handler died are
// sent to another pod.
//
//test:slow
func TestDeadHandler(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	one, two := startWatchdog(t, "one", "buffer_http=true"), startWatchdog(t, "two")
	s.start("f", one.pod)
	resume, finish := killHandler(t, one)
	const requests = 10
	all := s.sendAll(requests, func(res response) {
		if res.code != 200 {
			t.Errorf("%+v", res)
		}
	})
	resume()
	s.awaitQueued("f", requests)
	finish()
	<-one.Ended
	s.put("f", 2, one.pod, two.pod)
	all.Wait()
	s.awaitIdle("f")
	if gather(t, s.g)[`weir_pod_refusals_total{function_name="f.ns",reason="handler"}`] == 0 {
		t.Error("no request was rejected with the reason handler")
	}
	if d := s.demand("f"); d.Pods["two"].Attempts != requests {
		t.Errorf("the other pod got %d requests, want %d", d.Pods["two"].Attempts, requests)
	}
}

// TestHandlerDiesDuringRequest: a GET is sent once more, to another pod, a POST is not.
func TestHandlerDiesDuringRequest(t *testing.T) {
	t.Parallel()
	for method, want := range map[string]int{"GET": 200, "POST": 502} {
		s := newServerFixture(t, nil)
		one, two := startWatchdog(t, "one"), startWatchdog(t, "two")
		s.start("f", one.pod)
		received := filepath.Join(t.TempDir(), "received")
		result := make(chan response, 1)
		go func() {
			res, _ := s.send(method, "/f/block-first?file="+url.QueryEscape(received), nil)
			result <- res
		}()
		programtest.Eventually(t, "the handler has the request", func() bool {
			_, err := os.Stat(received)
			return err == nil
		})
		s.start("f", one.pod, two.pod)
		for _, handler := range programtest.Descendants(one.Pid()) {
			handler.Kill()
		}
		if res := <-result; res.code != want {
			t.Errorf("%s: %+v, want %d", method, res, want)
		}
	}
}

// TestDeadHandlerTimeout: if there is no other pod, clients get weir's own error,
// since the pod's does not help them.
func TestDeadHandlerTimeout(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = time.Second })
	one := startWatchdog(t, "one", "buffer_http=true")
	s.start("f", one.pod)
	resume, finish := killHandler(t, one)
	all := s.sendAll(5, func(res response) {
		if res.code != 503 || res.header.Get("Retry-After") == "" || !strings.Contains(res.body, "see the log of the replicas") {
			t.Errorf("%+v", res)
		}
	})
	resume()
	all.Wait()
	finish()
	s.awaitIdle("f")
}
