package queue_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// fakeSubmit stores the calls that callbacks to weir's own functions have become.
type fakeSubmit struct {
	mu       sync.Mutex
	keys     map[string]storage.ID
	messages []*storage.Message
	// errs are the results of the first calls of submit.
	errs []error
}

func (s *fakeSubmit) submit(_ context.Context, m *storage.Message, key string) (storage.ID, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.errs) > 0 {
		err := s.errs[0]
		s.errs = s.errs[1:]
		return storage.ID{}, false, err
	}
	if id, ok := s.keys[key]; ok {
		return id, true, nil
	}
	s.messages = append(s.messages, m)
	id := storage.ID{Nonce: storage.Nonce{0xff}, Seq: 1000 + uint64(len(s.messages))}
	s.keys[key] = id
	return id, false, nil
}

func (s *fakeSubmit) submitted() []*storage.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.messages
}

func newOwnCallTest(t *testing.T, store queuetest.Config, fail ...error) (*senderTest, *fakeSubmit) {
	t.Helper()
	s := newSenderTest(t, callback.Config{Own: []string{"weir.apps:8080"}}, store, func(*http.Request, int) (*http.Response, error) { return response(200) })
	own := &fakeSubmit{keys: map[string]storage.ID{}, errs: fail}
	s.submit = own.submit
	return s, own
}

func TestCallbackToOwnFunctionBecomesACall(t *testing.T) {
	for _, path := range []string{"/function/sink.other/a%2Fb?x=y", "/async-function/sink.other/a%2Fb?x=y"} {
		synctest.Test(t, func(t *testing.T) {
			s, own := newOwnCallTest(t, queuetest.Config{}, storage.ErrFull, storage.ErrFull, storage.ErrUnavailable)
			drain, _ := runSender(s.CallbackSender)
			defer drain()
			id := s.putCallback(1, "http://WEIR.apps:8080"+path)
			synctest.Wait()
			if len(own.submitted()) != 0 || s.callbackState(id).State != storage.StateQueued {
				t.Errorf("queue full: got %d calls, %+v, want 0, queued", len(own.submitted()), s.callbackState(id))
			}
			time.Sleep(time.Minute)
			if len(own.submitted()) != 1 || s.network.sent() != 0 || s.memory.Items() != 0 {
				t.Fatalf("got %d calls, %d requests, %d items, want 1, 0, 0", len(own.submitted()), s.network.sent(), s.memory.Items())
			}
			m := own.submitted()[0]
			if m.Function != (function.Ref{Name: "sink", Namespace: "other"}) || m.Method != "POST" || m.Path != "/a%2Fb?x=y" || m.Host != "WEIR.apps:8080" ||
				string(m.Body) != "result" || m.CallID != "trace-1" || m.Callback != "" || m.Accepted.IsZero() {
				t.Errorf("got call %+v", m)
			}
			for name, want := range map[string]string{"Content-Type": "text/plain", "X-Function-Status": "200", "X-Function-Name": "figlet", "X-Call-Id": "trace-1", queue.HeaderDepth: "1"} {
				if got := m.Header.Get(name); got != want {
					t.Errorf("%s: got %q, want %q", name, got, want)
				}
			}
			if got := s.callbackState(id); got.State != storage.StateSucceeded || got.Code != 202 || got.Attempts != 1 || got.Call != (storage.ID{Nonce: storage.Nonce{0xff}, Seq: 1001}).String() {
				t.Errorf("got callback %+v", got)
			}
		})
	}
}

// The instance is killed after Submit and before the callback is acknowledged.
func TestCallbackToOwnFunctionBecomesOneCallAfterKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		s, own := newOwnCallTest(t, queuetest.Config{FailBefore: func(method string, _ storage.Lane) error {
			if (method == "Save" || method == "Retry") && time.Since(began) < 10*time.Second {
				return storage.ErrUnavailable
			}
			return nil
		}}, storage.ErrFull) // so that it goes through the lane
		id := s.putCallback(1, "http://weir.apps:8080/function/sink")
		_, kill := runSender(s.CallbackSender)
		time.Sleep(time.Second)
		kill()
		drain, _ := runSender(s.newSender())
		defer drain()
		time.Sleep(time.Minute)
		if got := s.callbackState(id); got.State != storage.StateSucceeded || len(own.submitted()) != 1 || s.memory.Items() != 0 {
			t.Errorf("got %+v, %d calls, %d items, want succeeded, 1, 0", got, len(own.submitted()), s.memory.Items())
		}
	})
}

// The function responds with an X-Callback-Url to itself, which must not run forever.
func TestCallbackChainIsLimited(t *testing.T) {
	const self = "http://weir.apps:8080/async-function/echo"
	synctest.Test(t, func(t *testing.T) {
		s, own := newOwnCallTest(t, queuetest.Config{})
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		m := &storage.Message{Function: function.Ref{Name: "echo", Namespace: "fn"}, Callback: self}
		var id storage.ID
		calls := 0
		for m.Callback != "" && calls < 100 {
			calls++
			id = callID(calls)
			answer := &queue.Response{Status: 200, Header: http.Header{"X-Callback-Url": {self}, http.CanonicalHeaderKey(queue.HeaderDepth): {"0"}}}
			if err := s.Put(context.Background(), m, id, &storage.Call{State: storage.StateSucceeded, Code: 200, Ended: time.Now()}, answer); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if len(own.submitted()) < calls {
				break
			}
			m = own.submitted()[calls-1]
		}
		if calls != queue.MaxCallbackDepth+1 {
			t.Errorf("got a chain of %d calls", calls)
		}
		if got := s.callbackState(id); got.State != storage.StateFailed || got.Attempts != 0 || !strings.Contains(got.Reason, fmt.Sprint(queue.MaxCallbackDepth)) {
			t.Errorf("got callback %+v", got)
		}
	})
}

// The X-Callback-Url of a response has the same rules as that of a request.
func TestCallbackURLOfResponseIsChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, own := newOwnCallTest(t, queuetest.Config{})
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		answer := &queue.Response{Status: 200, Header: http.Header{"X-Callback-Url": {"http://169.254.169.254/"}}}
		for i, path := range []string{"/async-function/sink", "/function/sink"} {
			id := callID(i)
			m := &storage.Message{Function: function.Ref{Name: "f", Namespace: "fn"}, Callback: "http://weir.apps:8080" + path}
			if err := s.Put(context.Background(), m, id, &storage.Call{State: storage.StateSucceeded, Code: 200, Ended: time.Now()}, answer); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			got := s.callbackState(id)
			if i == 0 && (got.State != storage.StateFailed || got.Code != 400 || !strings.Contains(got.Reason, "169.254.169.254") || len(own.submitted()) != 0) {
				t.Errorf("%s: got %+v, %d calls", path, got, len(own.submitted()))
			}
			if i == 1 && (got.State != storage.StateSucceeded || len(own.submitted()) != 1 || own.submitted()[0].Callback != "") {
				t.Errorf("%s: got %+v, %d calls", path, got, len(own.submitted()))
			}
		}
	})
}

func TestCallbackToOwnFunctionTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newOwnCallTest(t, queuetest.Config{}, storage.ErrTooLarge, storage.ErrTooLarge)
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		id := s.putCallback(1, "http://weir.apps:8080/function/sink")
		synctest.Wait()
		if got := s.callbackState(id); got.State != storage.StateFailed || got.Code != 413 || s.memory.Items() != 0 {
			t.Errorf("got %+v, %d items, want failed with 413, 0", got, s.memory.Items())
		}
	})
}

// The settings may have changed, or another instance with other settings has accepted the URL.
func TestCallbackURLIsCheckedAgainBeforeSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, own := newOwnCallTest(t, queuetest.Config{})
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		id := s.putCallback(1, "ftp://receiver.example/")
		other := s.putCallback(2, "http://weir.apps:8080/system/functions")
		synctest.Wait()
		for _, id := range []storage.ID{id, other} {
			if got := s.callbackState(id); got.State != storage.StateFailed || got.Attempts != 0 || got.Reason == "" {
				t.Errorf("got callback %+v", got)
			}
		}
		if len(own.submitted()) != 0 || s.network.sent() != 0 || s.memory.Items() != 0 {
			t.Errorf("got %d calls, %d requests, %d items, want 0, 0, 0", len(own.submitted()), s.network.sent(), s.memory.Items())
		}
	})
}

func TestReceiverOfACallbackFindsTheCallEnded(t *testing.T) {
	for asked := range 2 {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			env.instances = 2
			var saves atomic.Int32
			env.failBefore = func(method string, _ storage.Lane) error {
				if method == "Save" && saves.Add(1) == 3 { // the result, after the records of the key and the callback
					time.Sleep(time.Second)
				}
				return nil
			}
			env.putFunction(firstStage, 1, nil)
			env.putFunction(secondStage, 1, nil)
			instances := []*instance{env.startWithCallbacks(), env.start(1, nil)}
			env.pods.update(secondStage, func(f *fakeFunction) { f.respond = respondAfter(time.Minute) })
			id := instances[0].submit(firstStage, func(m *storage.Message) { m.Callback = toSecondStage })
			env.waitFor("the callback arrives", time.Minute, func() bool { return len(env.runs(secondStage)) > 0 && saves.Load() == 3 })
			instances[asked].checkCall(id, storage.StateSucceeded, 1, "")
		})
	}
}
