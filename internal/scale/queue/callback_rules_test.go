package queue_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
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

const hook = "http://receiver.example/hook?k=v"

func TestCallbackHasTheResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) { return response(202) })
		m := &storage.Message{Function: function.Ref{Name: "figlet", Namespace: "fn"}, CallID: "trace-1", Callback: hook, Header: http.Header{queue.HeaderDepth: {"3"}}}
		state := &storage.Call{State: storage.StateDead, Reason: "attempts\r\n", Code: 503, Attempts: 4, MaxAttempts: 4, Ended: time.Now()}
		answer := &queue.Response{Began: true, Status: 503, Body: []byte("a long result"), Took: 1500 * time.Millisecond, Header: http.Header{
			"Content-Type": {"a/b"}, "X-Own": {"1", "2"}, "Connection": {"X-Hop"}, "X-Hop": {"1"}, "Content-Length": {"5000"},
			"X-Function-Name": {"forged"}, "X-Weir-State": {"forged"}, "X-Call-Id": {"forged"}, "X-Watchdog-Reject": {"inflight"}}}
		id := callID(1)
		if got := s.callbackState(id); got.State != storage.StateQueued {
			t.Errorf("before it is sent: got %+v, want queued", got)
		}
		for range 2 { // the second Put for the same call does nothing
			if err := s.Put(context.Background(), m, id, state, answer); err != nil || s.memory.Items() != 1 {
				t.Fatalf("got %v, %d items, want 1", err, s.memory.Items())
			}
		}
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		synctest.Wait()
		if s.network.sent() != 1 {
			t.Fatalf("got %d requests, want 1", s.network.sent())
		}
		got := s.network.first()
		if got.target != "POST "+hook || got.body != "a long result" {
			t.Errorf("got %s with body %q", got.target, got.body)
		}
		want := http.Header{"Content-Type": {"a/b"}, "X-Own": {"1", "2"}, "User-Agent": {"weir"},
			"X-Call-Id": {"trace-1"}, "X-Duration-Seconds": {"1.500000"}, "X-Function-Status": {"503"}, "X-Function-Name": {"figlet"},
			"X-Function-Namespace": {"fn"}, "X-Retry": {"3"}, "X-Retry-Max": {"4"}, "X-Weir-State": {"dead"}, "X-Weir-Reason": {"attempts  "},
			queue.HeaderDepth: {"4"}}
		for name := range want {
			if !slices.Equal(got.header[name], want[name]) {
				t.Errorf("%s: got %q, want %q", name, got.header[name], want[name])
			}
		}
		if len(got.header) != len(want) {
			t.Errorf("got header %v, want %v", got.header, want)
		}
		if got := s.callbackState(id); got != (storage.CallbackStatus{URL: "http://receiver.example/hook", State: storage.StateSucceeded, Code: 202, Attempts: 1}) || s.memory.Items() != 0 {
			t.Errorf("got %+v, %d items", got, s.memory.Items())
		}
	})
}

func TestCallbackOfAnExpiredCallHas504(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) { return response(200) })
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		m := &storage.Message{Function: function.Ref{Name: "f", Namespace: "fn"}, Callback: hook}
		if err := s.Put(context.Background(), m, callID(1), &storage.Call{State: storage.StateDead, Reason: "expired"}, nil); err != nil {
			t.Fatal(err)
		}
		if err := s.Put(context.Background(), &storage.Message{}, callID(2), &storage.Call{State: storage.StateDead}, nil); err != nil || s.memory.Items() > 1 {
			t.Errorf("call without callback URL: got %v, %d items, want at most 1", err, s.memory.Items())
		}
		synctest.Wait()
		got := s.network.first().header
		if got.Get("X-Function-Status") != "504" || got.Get("X-Weir-Reason") != "expired" || got.Get("X-Retry") != "0" || got.Get("X-Call-Id") != callID(1).CallID() {
			t.Errorf("got header %v", got)
		}
	})
}

func TestCallbackRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		answers := []func(r *http.Request) (*http.Response, error){
			func(*http.Request) (*http.Response, error) { return nil, errors.New("connection refused") },
			func(*http.Request) (*http.Response, error) { return response(500) },
			func(*http.Request) (*http.Response, error) { return response(503, "Retry-After", "90") },
			func(*http.Request) (*http.Response, error) {
				return response(429, "Retry-After", began.Add(500*time.Second).UTC().Format(http.TimeFormat))
			},
			func(*http.Request) (*http.Response, error) { return response(429, "Retry-After", "0") },
			func(*http.Request) (*http.Response, error) { return response(408, "Retry-After", "7000") },
			neverRespond, // 30 seconds
			func(*http.Request) (*http.Response, error) { return response(503, "Retry-After", "soon") },
			func(*http.Request) (*http.Response, error) { return response(204) },
		}
		s := newSenderTest(t, callback.Config{Retry: function.RetryPolicy{Attempts: 10, MinWait: 10 * time.Second, MaxWait: 100 * time.Second, Jitter: function.NoJitter}},
			queuetest.Config{}, func(r *http.Request, nth int) (*http.Response, error) { return answers[nth-1](r) })
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		id := s.putCallback(1, hook)
		time.Sleep(5 * time.Second)
		if got := s.callbackState(id); got.State != storage.StateRetrying || got.Attempts != 1 || got.Code != 0 || !strings.Contains(got.Reason, "connection refused") || !got.Next.Equal(began.Add(10*time.Second)) {
			t.Errorf("after the first attempt: got %+v", got)
		}
		time.Sleep(time.Hour)
		want := []time.Duration{0, 10, 30, 120, 500, 510, 610, 740, 840} // 0+10, 10+20, 30+90, the date, not below 10, 100, 30+100, 100
		for i := range want {
			want[i] *= time.Second
		}
		if got := s.network.times(); !slices.Equal(got, want) {
			t.Errorf("got requests at %v, want %v", got, want)
		}
		if got := s.callbackState(id); got != (storage.CallbackStatus{URL: "http://receiver.example/hook", State: storage.StateSucceeded, Code: 204, Attempts: 9}) || s.memory.Items() != 0 {
			t.Errorf("got %+v, %d items", got, s.memory.Items())
		}
	})
}

func TestDefaultWaitsBetweenCallbackRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) { return response(502) })
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		id := s.putCallback(1, hook)
		time.Sleep(2 * time.Hour)
		want := []time.Duration{0}
		for _, wait := range []time.Duration{5, 10, 20, 40, 80, 160, 320, 600, 600} { // without jitter, because the random number is 0
			want = append(want, want[len(want)-1]+wait*time.Second)
		}
		if got := s.network.times(); !slices.Equal(got, want) {
			t.Errorf("got requests at %v, want %v", got, want)
		}
		if got := s.callbackState(id); got.State != storage.StateFailed || got.Attempts != 10 || got.Code != 502 || got.Reason != "attempts: the receiver answered 502" || !got.Next.IsZero() || s.memory.Items() != 0 {
			t.Errorf("got %+v, %d items", got, s.memory.Items())
		}
		if !strings.Contains(s.log.String(), "callback given up") || strings.Contains(s.log.String(), "k=v") {
			t.Errorf("got log %s", s.log.String())
		}
	})
}

//test:slow
func TestEveryStatusBut2xxIsRetried(t *testing.T) {
	for _, code := range []int{301, 307, 304, 400, 404, 410, 101, 499} {
		synctest.Test(t, func(t *testing.T) {
			s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) {
				return response(code, "Location", "http://169.254.169.254/")
			})
			drain, _ := runSender(s.CallbackSender)
			defer drain()
			id := s.putCallback(1, hook)
			time.Sleep(time.Hour)
			if got := s.callbackState(id); got.State != storage.StateFailed || got.Code != code || got.DeadLetter == "" || got.Reason != fmt.Sprintf("attempts: the receiver answered %d", code) || s.network.sent() != 10 || s.memory.Items() != 0 {
				t.Errorf("%d: got %+v, %d requests, %d items, want failed, 10, 0", code, got, s.network.sent(), s.memory.Items())
			}
		})
	}
}

func TestCallbackExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{MaxAge: time.Hour}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) {
			return response(503, "Retry-After", "7200")
		})
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		id := s.putCallback(1, hook)
		time.Sleep(59 * time.Minute)
		if got := s.callbackState(id); got.State != storage.StateRetrying {
			t.Errorf("before MaxAge: got %+v, want retrying", got)
		}
		time.Sleep(2 * time.Minute)
		if got := s.callbackState(id); got.State != storage.StateFailed || got.Attempts > 2 || s.memory.Items() != 0 {
			t.Errorf("after MaxAge: got %+v, %d items, want failed, 0", got, s.memory.Items())
		}
	})
}

func TestCallbackAttemptsSurviveKills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var killed atomic.Bool
		s := newSenderTest(t, callback.Config{Retry: function.RetryPolicy{Attempts: 5, MinWait: 10 * time.Second, MaxWait: 10 * time.Second, Jitter: function.NoJitter}},
			queuetest.Config{FailBefore: func(string, storage.Lane) error {
				if killed.Load() {
					return storage.ErrUnavailable // a killed instance cannot write
				}
				return nil
			}}, func(*http.Request, int) (*http.Response, error) { return response(500) })
		id := s.putCallback(1, hook)
		for range 20 {
			_, kill := runSender(s.newSender())
			time.Sleep(7 * time.Second)
			killed.Store(true)
			kill()
			killed.Store(false)
		}
		if got := s.callbackState(id); got.State != storage.StateFailed || got.Attempts != 5 || s.network.sent() != 5 {
			t.Errorf("got %+v, %d requests, want failed, 5", got, s.network.sent())
		}
		at := s.network.times()
		for i := 1; i < len(at); i++ {
			if at[i]-at[i-1] < 10*time.Second {
				t.Errorf("got requests at %v, want 10 s between them", at)
			}
		}
	})
}

// A store that was killed may have lost the number of deliveries and the time of the next one. The record
// of the callback has both.
func TestCallbackRetrySurvivesKillOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) {
			return response(503, "Retry-After", "600")
		})
		drain, _ := runSender(s.CallbackSender)
		id := s.putCallback(1, hook)
		time.Sleep(time.Second)
		drain()
		item, err := s.store.Get(context.Background(), 1)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := s.store.Put(context.Background(), storage.CallbackLane, item.Data, ""); err != nil {
			t.Fatal(err)
		}
		if err := s.store.Remove(context.Background(), 1); err != nil {
			t.Fatal(err)
		}
		s.network.respondWith(200)
		drain, _ = runSender(s.newSender())
		defer drain()
		time.Sleep(time.Hour)
		if got := s.callbackState(id); got.State != storage.StateSucceeded || got.Attempts != 2 || !slices.Equal(s.network.times(), []time.Duration{0, 600 * time.Second}) {
			t.Errorf("got %+v, requests at %v, want succeeded, 0 s and 600 s", got, s.network.times())
		}
	})
}

func TestDeliveredCallbackIsNotSentAgainAfterStoreErrors(t *testing.T) {
	for name, cfg := range map[string]func(fail func(method string) error) queuetest.Config{
		"write fails": func(fail func(string) error) queuetest.Config {
			return queuetest.Config{FailBefore: func(method string, _ storage.Lane) error { return fail(method) }}
		},
		"write succeeds with an error": func(fail func(string) error) queuetest.Config {
			return queuetest.Config{FailAfter: func(method string, _ storage.Lane) error { return fail(method) }}
		},
	} {
		for _, method := range []string{"Ack", "Save"} {
			for _, with := range []error{storage.ErrUnavailable, errors.New("unknown")} {
				synctest.Test(t, func(t *testing.T) {
					began := time.Now()
					s := newSenderTest(t, callback.Config{}, cfg(func(m string) error {
						if m == method && time.Since(began) < 10*time.Second {
							return with
						}
						return nil
					}), func(*http.Request, int) (*http.Response, error) { return response(200) })
					drain, _ := runSender(s.CallbackSender)
					defer drain()
					id := s.putCallback(1, hook)
					time.Sleep(5 * time.Minute)
					if got := s.callbackState(id); got.State != storage.StateSucceeded || s.network.sent() != 1 || s.memory.Items() != 0 {
						t.Errorf("%s: %s, %v: got %+v, %d requests, %d items, want succeeded, 1, 0", name, method, with, got, s.network.sent(), s.memory.Items())
					}
				})
			}
		}
	}
}

func TestInterruptedCallbackIsNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(r *http.Request, _ int) (*http.Response, error) { return neverRespond(r) })
		_, kill := runSender(s.CallbackSender)
		id := s.putCallback(1, hook)
		time.Sleep(time.Second)
		kill()
		s.network.respondWith(200)
		drain, _ := runSender(s.newSender())
		defer drain()
		synctest.Wait()
		if got := s.callbackState(id); got.State != storage.StateSucceeded || got.Attempts != 1 || s.network.sent() != 2 {
			t.Errorf("got %+v, %d requests, want succeeded after 1 attempt, 2", got, s.network.sent())
		}
	})
}

func TestUndecodableCallbackBecomesDeadLetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, nil)
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		if _, _, err := s.store.Put(context.Background(), storage.CallbackLane, []byte{99, 1, 2}, ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		letters, err := lettersOf(s.DeadLetters(context.Background(), function.Ref{}, 0, 10))
		if err != nil || len(letters) != 1 || !strings.Contains(letters[0].Reason, "not an HTTP request") || s.memory.Items() != 0 {
			t.Errorf("got dead letters %+v, %v, %d items", letters, err, s.memory.Items())
		}
	})
}
