package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// pod is a real fwatchdog whose handler runs in the test process.
type pod struct {
	*Proxy
	watchdog *programtest.Watchdog
	received atomic.Int32 // number of requests that the handler received
	ids      sync.Map     // X-Id of these requests
	release  chan struct{}
}

// newPod starts a fwatchdog with these settings. Its handler responds with the request
// body: immediately if the path is /quick, otherwise after release was closed.
func newPod(t testing.TB, settings ...string) *pod {
	t.Helper()
	p := &pod{release: make(chan struct{})}
	handler := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.received.Add(1)
		if id := r.Header.Get("X-Id"); id != "" {
			p.ids.Store(id, true)
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		if r.URL.Path != "/quick" {
			select {
			case <-p.release:
			case <-r.Context().Done():
			}
		}
		// Only a fwatchdog may set this.
		w.Header().Set(contract.HeaderReject, "forged")
		w.Write(body)
	}))
	handler.Config.ErrorLog = discardLog
	handler.Start()
	t.Cleanup(handler.Close)
	t.Cleanup(func() {
		select {
		case <-p.release:
		default:
			close(p.release)
		}
	})
	p.watchdog = programtest.StartWatchdog(t, append([]string{"mode=http", "upstream_url=" + handler.URL, "healthcheck_interval=300ms"}, settings...)...)
	p.Proxy = newProxy(t, p.watchdog.URL)
	p.IdleTimeout, p.MaxIdle, p.DialTimeout = time.Minute, 64, 2*time.Second
	t.Cleanup(p.watchdog.Kill)
	p.watchdog.Ready()
	return p
}

// sendToFirst sends the request to one pod after another while they reject it or
// cannot be reached.
func sendToFirst(req *Request, pods ...*pod) (err error) {
	req.Watchdog, req.AcceptResponse = true, notRejected
	for _, p := range pods {
		err = req.SendTo(p.Proxy)
		var attempt *AttemptError
		if !errors.As(err, &attempt) || attempt.Stage != StageRejected && attempt.Stage != StageNotSent {
			return err
		}
	}
	return err
}

const postBusy = "POST /busy HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbusy"

// occupy sends a request that the handler holds until release.
func (p *pod) occupy(t testing.TB, g *gateway) {
	t.Helper()
	before := p.received.Load()
	send(t, g.Server, postBusy)
	programtest.Eventually(t, "the handler to be busy", func() bool { return p.received.Load() > before })
}

// postQuick sends a body of n bytes and checks that the response contains it.
func postQuick(t testing.TB, g *gateway, n int, chunked bool) {
	t.Helper()
	body := bytes.Repeat([]byte("0123456789abcde\n"), n/16+1)[:n]
	r := post(g.Server, bytes.NewReader(body), chunked)
	r.URL.Path = "/quick"
	res, got, err := do(t, g.Server, r)
	if err != nil || res.StatusCode != 200 || got != string(body) {
		t.Errorf("%d bytes, chunked=%v: %s, %d bytes, %v", n, chunked, status(res), len(got), err)
		return
	}
	if res.Header.Get(contract.HeaderReject) != "" {
		t.Errorf("%d bytes: the handler's %s was forwarded", n, contract.HeaderReject)
	}
}

// A full fwatchdog rejects a request, with and without a queue. Another fwatchdog then
// receives the request with its complete body.
//
//test:slow
func TestWatchdogRejects(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		queue, reason string
		status        int
	}{
		{"0", contract.RejectInflight, 429},
		{"1", contract.RejectQueue, 503},
	} {
		parallel(t, "max_queue="+c.queue, func(t *testing.T) {
			full, free := newPod(t, "max_inflight=1", "max_queue="+c.queue), newPod(t, "max_inflight=8")
			one := newGateway(t, func(req *Request) error { return sendToFirst(req, full) })
			full.occupy(t, one)
			if c.queue == "1" {
				send(t, one.Server, postBusy)
				programtest.Eventually(t, "a request to wait", func() bool {
					r, _ := http.NewRequest("GET", full.watchdog.URL+contract.ReadyPath, nil)
					res, _, err := do(t, one.Server, r)
					return err == nil && res.StatusCode == 429
				})
			}
			both := newGateway(t, func(req *Request) error { return sendToFirst(req, full, free) })
			for _, n := range []int{0, 5, DefaultMaxBuffered, DefaultMaxBuffered + 1, 4 << 20} {
				for _, chunked := range []bool{false, true} {
					postQuick(t, both, n, chunked)
					if err := both.wait(t); err != nil {
						t.Errorf("%d bytes: %v", n, err)
					}
				}
			}
			// If no other pod is left, the rejected response can be forwarded.
			g := newGateway(t, func(req *Request) error {
				resp := wantAttempt(t, "full", sendToFirst(req, full), StageRejected, nil).Response
				if h := resp.Header(); h.Get(contract.HeaderReject) != c.reason || h.Get("Retry-After") == "" || len(resp.Body) == 0 {
					t.Errorf("rejected with %v %q, want %s", h, resp.Body, c.reason)
				}
				req.WriteResponse(resp)
				return nil
			})
			if res, _, err := get(t, g.Server, "/"); err != nil || res.StatusCode != c.status {
				t.Errorf("%s %v, want %d", status(res), err, c.status)
			}
		})
	}
}

// countedBody counts the calls of Read.
type countedBody struct {
	io.ReadCloser
	reads *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	b.reads.Add(1)
	return b.ReadCloser.Read(p)
}

// A fwatchdog with a queue asks for a long body only when the request gets its slot, even
// if that takes longer than continueTimeout.
//
//test:slow
func TestWatchdogAsksAfterAdmission(t *testing.T) {
	t.Parallel()
	p := newPod(t, "max_inflight=1", "max_queue=4")
	var reads atomic.Int64
	g := newGateway(t, func(req *Request) error {
		if req.r.URL.Path == "/quick" {
			req.r.Body = countedBody{req.r.Body, &reads}
		}
		return sendToFirst(req, p)
	})
	p.occupy(t, g)
	responded := make(chan struct{})
	go func() {
		defer close(responded)
		postQuick(t, g, 4<<20, false)
	}()
	programtest.Eventually(t, "the request is in the queue", func() bool {
		res, err := http.Get(p.watchdog.MetricsURL)
		if err != nil {
			return false
		}
		defer res.Body.Close()
		metrics, _ := io.ReadAll(res.Body)
		return bytes.Contains(metrics, []byte("\nwatchdog_queue_depth 1\n"))
	})
	outlastContinueTimeout(t)
	if reads.Load() != 0 || p.received.Load() != 1 {
		t.Errorf("%d reads of the waiting body, %d requests received", reads.Load(), p.received.Load())
	}
	close(p.release)
	<-responded
	for range 2 {
		if err := g.wait(t); err != nil {
			t.Error(err)
		}
	}
}

// No request is lost when a fwatchdog drains and exits: each is served by one of the two
// pods.
//
//test:slow
func TestWatchdogDrains(t *testing.T) {
	t.Parallel()
	first, second := newPod(t, "max_inflight=64"), newPod(t, "max_inflight=64")
	close(first.release)
	g := newGateway(t, func(req *Request) error { return sendToFirst(req, first, second) })
	var group sync.WaitGroup
	var stop atomic.Bool
	for i := range 8 {
		group.Go(func() {
			for n := 0; !stop.Load(); n++ {
				postQuick(t, g, []int{5, 0, 3 << 10, DefaultMaxBuffered, DefaultMaxBuffered + 9}[(n+i)%5], n%2 == 0)
				if err := <-g.errs; err != nil {
					t.Error(err)
				}
			}
		})
	}
	programtest.Eventually(t, "requests at the first", func() bool { return first.received.Load() > 100 })
	first.watchdog.Signal(syscall.SIGTERM)
	<-first.watchdog.Ended
	before := second.received.Load()
	programtest.Eventually(t, "requests at the second", func() bool { return second.received.Load() > before+100 })
	stop.Store(true)
	group.Wait()
}

// When a pod is killed under load, no request that is reported as not sent has
// reached its handler.
//
//test:slow
func TestWatchdogKilled(t *testing.T) {
	t.Parallel()
	for round := range programtest.Rounds(1, 1, 10) {
		first, second := newPod(t), newPod(t)
		var sent, notSent, ids atomic.Int32
		var notSentIDs sync.Map
		g := newGateway(t, func(req *Request) error {
			req.Watchdog, req.AcceptResponse = true, notRejected
			id := fmt.Sprint(ids.Add(1))
			req.Header.Set("X-Id", id)
			err := req.SendTo(first.Proxy)
			var attempt *AttemptError
			switch {
			case err == nil:
				return nil
			case !errors.As(err, &attempt):
				return err
			case attempt.Stage == StageSent && errors.Is(err, ErrBadResponse):
				sent.Add(1)
			case attempt.Stage == StageResponding:
				return err
			case attempt.Stage == StageNotSent:
				notSent.Add(1)
				notSentIDs.Store(id, true)
			default:
				t.Errorf("round %d: %v", round, err)
			}
			return req.SendTo(second.Proxy)
		})
		var group sync.WaitGroup
		var stop atomic.Bool
		var interrupted atomic.Int32
		for range 8 {
			group.Go(func() {
				for !stop.Load() {
					r := post(g.Server, strings.NewReader("hello"), false)
					r.URL.Path = "/quick"
					res, body, err := do(t, g.Server, r)
					if err != nil {
						interrupted.Add(1)
					} else if res.StatusCode != 200 || body != "hello" {
						t.Errorf("round %d: %s %q", round, res.Status, body)
					}
				}
			})
		}
		programtest.Eventually(t, "requests at the first", func() bool { return first.received.Load() > 200 })
		first.watchdog.Kill()
		before := second.received.Load()
		programtest.Eventually(t, "requests at the second", func() bool { return second.received.Load() > before+200 })
		stop.Store(true)
		group.Wait()
		// Each of the 8 clients may have failed twice: the kernel closes the
		// sockets of a killed process a little later.
		if n := sent.Load() + interrupted.Load(); n > 16 {
			t.Errorf("round %d: %d requests failed, but only 8 were running", round, n)
		}
		notSentIDs.Range(func(id, _ any) bool {
			if _, ok := first.ids.Load(id); ok {
				t.Errorf("round %d: the handler received request %v, which was reported as not sent", round, id)
			}
			return true
		})
		t.Logf("round %d: %d sent without a response, %d interrupted, %d not sent", round, sent.Load(), interrupted.Load(), notSent.Load())
	}
}
