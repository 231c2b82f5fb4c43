package gateway

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	limiter "github.com/openfaas/faas-middleware/concurrency-limiter"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

// ofWatchdog is the limiter of of-watchdog, in a pod of which weir knows no limit. Its handler waits for
// release, and responds with the length of the body.
type ofWatchdog struct {
	entry            *fleet.Entry
	limiter          *limiter.ConcurrencyLimiter
	handled, arrived atomic.Int32
	release          func()
}

func startOfWatchdog(s *serverFixture, name string, maxInflight int) *ofWatchdog {
	released := make(chan struct{})
	o := &ofWatchdog{release: sync.OnceFunc(func() { close(released) })}
	o.limiter = limiter.NewConcurrencyLimiter(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		o.handled.Add(1)
		n, _ := io.Copy(io.Discard, r.Body)
		<-released
		fmt.Fprint(w, n)
	}), maxInflight)
	mux := http.NewServeMux()
	mux.HandleFunc("/work", func(w http.ResponseWriter, r *http.Request) {
		o.arrived.Add(1)
		o.limiter.ServeHTTP(w, r)
	})
	mux.HandleFunc(contract.ReadyPath, func(http.ResponseWriter, *http.Request) {})
	o.entry = s.start(name, noWatchdogPod(s.t, name, mux))
	s.t.Cleanup(o.release)
	return o
}

func TestRequestThatOfWatchdogRejectsIsHeld(t *testing.T) {
	t.Parallel()
	const maxInflight, requests = 2, 8
	for name, c := range map[string]struct {
		size  int
		async bool
	}{"short": {5, false}, "long": {1 << 20, false}, "call": {5, true}, "long-call": {1 << 20, true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServerFixture(t, nil)
			o := startOfWatchdog(s, name, maxInflight)
			var all sync.WaitGroup
			defer all.Wait()
			defer o.release()
			var finished atomic.Int32
			for range requests {
				all.Go(func() {
					defer finished.Add(1)
					var r response
					var err error
					if body := bytes.NewReader(make([]byte, c.size)); c.async {
						a := s.g.Deliver(o.entry, httptest.NewRequest(http.MethodPost, "/work", body), 100, nil)
						r = response{code: a.Status, body: string(a.Body)}
					} else {
						r, err = s.send(http.MethodPost, "/"+name+"/work", body)
					}
					if err != nil || r.code != http.StatusOK || r.body != fmt.Sprint(c.size) {
						t.Errorf("%v %d %q", err, r.code, r.body)
					}
				})
			}
			programtest.Eventually(t, "the other requests are queued", func() bool {
				return finished.Load() > 0 || s.dispatcher(name).Load().Queued == requests-maxInflight && o.handled.Load() == maxInflight
			})
			if limit := o.entry.Pods()[0].ConcurrencyLimit(); limit != maxInflight {
				t.Errorf("the pod's limit is %d, want %d", limit, maxInflight)
			}
			o.release()
			all.Wait()
			if n := o.handled.Load(); n != requests {
				t.Errorf("the handler ran %d times, want %d", n, requests)
			}
			s.awaitIdle(name)
		})
	}
}

// weir does not see when a request of somebody else ends, so it must try again by itself.
func TestOfWatchdogThatOthersHaveFilled(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	for _, method := range []string{http.MethodPost, http.MethodHead} {
		name := strings.ToLower(method)
		o := startOfWatchdog(s, name, 1)
		var all sync.WaitGroup
		all.Go(func() { o.limiter.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)) })
		programtest.Eventually(t, "the pod is full", func() bool { return o.handled.Load() == 1 })
		var finished atomic.Bool
		all.Go(func() {
			defer finished.Store(true)
			if r, err := s.send(method, "/"+name+"/work", nil); err != nil || r.code != http.StatusOK {
				t.Errorf("%s: %v %d %q", method, err, r.code, r.body)
			}
		})
		programtest.Eventually(t, "weir has tried again", func() bool { return finished.Load() || o.arrived.Load() >= 3 })
		o.release()
		all.Wait()
		if n := o.arrived.Load(); n > 12 {
			t.Errorf("%s: %d attempts, want pauses between them", method, n)
		}
	}
}

func TestOwn429OfAnApplicationReachesTheClient(t *testing.T) {
	t.Parallel()
	const text = "Concurrent request limit exceeded. Max concurrent requests: 1\n"
	s := newServerFixture(t, nil)
	for name, c := range map[string]struct{ internal, header, body string }{
		"own":        {"", "Retry-After", "slow down"},
		"same-text":  {"", "Retry-After", text},
		"other-text": {contract.InternalHeaderMiddleware, "Retry-After", strings.ToUpper(text)},
		"long":       {contract.InternalHeaderMiddleware, "Retry-After", strings.Repeat(text, 1000)},
		// The handler has called another function, and passes on its response.
		"relayed":           {contract.InternalHeaderMiddleware, contract.HeaderDuration, text},
		"relayed-fwatchdog": {contract.InternalHeaderMiddleware, contract.HeaderReject, text},
	} {
		var handled atomic.Int32
		mux := http.NewServeMux()
		mux.HandleFunc(contract.ReadyPath, func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("/work", func(w http.ResponseWriter, _ *http.Request) {
			handled.Add(1)
			w.Header().Set("Content-Type", "text/plain")
			w.Header().Set(contract.HeaderInternalResponse, c.internal)
			w.Header().Set(c.header, "1")
			w.WriteHeader(http.StatusTooManyRequests)
			fmt.Fprint(w, c.body)
		})
		e := s.start(name, noWatchdogPod(t, name, mux))
		if r := s.mustSend(http.MethodPost, "/"+name+"/work", nil); r.code != http.StatusTooManyRequests || r.body != c.body {
			t.Errorf("%s: %d %.100q", name, r.code, r.body)
		}
		if a := s.g.Deliver(e, httptest.NewRequest(http.MethodPost, "/work", nil), 100, nil); !a.Began || a.Reason != "" || a.Status != http.StatusTooManyRequests {
			t.Errorf("%s: the call has %+v", name, a)
		}
		if handled.Load() != 2 || e.Pods()[0].ConcurrencyLimit() != 0 {
			t.Errorf("%s: the handler ran %d times, and has the limit %d", name, handled.Load(), e.Pods()[0].ConcurrencyLimit())
		}
	}
}
