package queue_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// checkCancel cancels a call, and checks its state.
func (weir *instance) checkCancel(id storage.ID) {
	weir.env.t.Helper()
	call, err := weir.Cancel(ctx, id)
	if err != nil || call.State != storage.StateFailed || call.Reason != "cancelled" || call.ID != id.String() {
		weir.env.t.Errorf("Cancel: got %s (%s), %v, want failed (cancelled)", call.State, call.Reason, err)
	}
	if _, err := weir.Cancel(ctx, id); !errors.Is(err, storage.ErrEnded) {
		weir.env.t.Errorf("second Cancel: got %v, want ErrEnded", err)
	}
	if call := weir.getCall(id); call.State != storage.StateFailed || call.Reason != "cancelled" || call.Ended.IsZero() {
		weir.env.t.Errorf("after Cancel: got %s (%s), want failed (cancelled)", call.State, call.Reason)
	}
}

func TestCancel(t *testing.T) {
	for name, c := range map[string]struct {
		instances int
		elsewhere bool // Cancel is called on the instance that does not have the call
		limit     int
		before    int // calls submitted before it
		wait      time.Duration
		duration  time.Duration
		code      int
		runs      int
	}{
		"queued":                                {instances: 1, limit: 1, before: 3, wait: time.Second, duration: time.Minute, code: 200},
		"queued, two instances":                 {instances: 2, elsewhere: true, limit: 2, before: 5, wait: time.Second, duration: time.Minute, code: 200},
		"waiting for a pod":                     {instances: 1, limit: 0, wait: time.Second, code: 200},
		"running":                               {instances: 1, limit: 1, wait: 10 * time.Second, duration: time.Minute, code: 200, runs: 1},
		"just started":                          {instances: 1, limit: 1, wait: time.Millisecond, duration: time.Minute, code: 200, runs: 1},
		"running on other instance":             {instances: 2, elsewhere: true, limit: 2, wait: 10 * time.Second, duration: time.Minute, code: 200, runs: 1},
		"just started on other instance":        {instances: 2, elsewhere: true, limit: 2, wait: time.Millisecond, duration: time.Minute, code: 200, runs: 1},
		"waiting for a retry":                   {instances: 1, limit: 1, wait: 500 * time.Millisecond, code: 500, runs: 1},
		"waiting for a retry of other instance": {instances: 2, elsewhere: true, limit: 2, wait: 500 * time.Millisecond, code: 500, runs: 1},
		"function without pods":                 {instances: 1, limit: 0, before: 3, wait: time.Second, code: 200},
		// The 18th call runs. The next two may wait in the gateway, where either can be first.
		"prefetched": {instances: 1, limit: 1, before: 20, wait: 175 * time.Millisecond, duration: 10 * time.Millisecond, code: 200},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.instances = c.instances
				// With AsyncConcurrency 1, one instance has all calls.
				f := env.putFunction(fn, c.limit, func(s *function.Spec) {
					if c.instances > 1 {
						s.AsyncConcurrency = 1
					}
				})
				f.respond = respondWith(c.code)
				if c.duration > 0 {
					f.respond = respondAfter(c.duration)
				}
				weirs := []*instance{env.start(0, nil)}
				if c.instances > 1 {
					weirs = append(weirs, env.start(1, nil))
				}
				for range c.before {
					weirs[0].submit(fn, nil)
				}
				id := weirs[0].submit(fn, nil)
				time.Sleep(c.wait)
				weir := weirs[0]
				if c.elsewhere {
					rank := 0
					for _, r := range env.runs(fn) {
						rank = r.rank
					}
					weir = weirs[1-rank]
				}
				weir.checkCancel(id)
				time.Sleep(10 * time.Minute)
				runs, stopped := 0, false
				env.pods.read(fn, func(f *fakeFunction) {
					for _, r := range f.runs {
						if r.id == id.CallID() {
							runs++
						}
					}
					stopped = f.runningByID[id.CallID()] == 0
				})
				if runs != c.runs || !stopped {
					t.Errorf("got %d runs, stopped %v, want %d runs, stopped", runs, stopped, c.runs)
				}
				for _, weir := range weirs {
					weir.checkCall(id, storage.StateFailed, failedAttempts(c.code, c.runs), "cancelled")
				}
				if env.memory.Items() > 0 && c.limit > 0 {
					t.Errorf("got %d queued calls, want 0", env.memory.Items())
				}
			})
		})
	}
}

// failedAttempts returns how many of the runs had ended before the call was canceled.
func failedAttempts(code, runs int) int {
	if code == 500 {
		return runs
	}
	return 0
}

func TestCancelFreesThePodImmediately(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondAfter(time.Hour)
		weir := env.start(0, nil)
		id, next := weir.submit(fn, nil), weir.submit(fn, nil)
		time.Sleep(5 * time.Second)
		weir.checkCancel(id)
		synctest.Wait()
		weir.checkCall(next, storage.StateRunning, 0, "")
	})
}

// The other instance also reads the record of a call after one second.
func TestCancelWithoutNotification(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 2, func(s *function.Spec) { s.AsyncConcurrency = 1 }).respond = respondAfter(time.Minute)
		weirs := []*instance{env.start(0, nil), env.start(1, nil)}
		id := weirs[0].submit(fn, nil)
		time.Sleep(10 * time.Millisecond)
		rank := env.runs(fn)[0].rank
		env.failStore("Notify", "", -1)
		weirs[1-rank].checkCancel(id)
		time.Sleep(2 * time.Second)
		env.pods.read(fn, func(f *fakeFunction) {
			if f.runningByID[id.CallID()] != 0 {
				t.Error("the canceled call is still running")
			}
		})
		weirs[rank].checkCall(id, storage.StateFailed, 0, "cancelled")
	})
}

func TestCallCanceledDuringFetchNeverRuns(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil)
		env.failAfter = func(method string, _ storage.Lane) error {
			if method == "Fetch" {
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		}
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(50 * time.Millisecond)
		weir.checkCancel(id)
		time.Sleep(time.Minute)
		if n := len(env.runs(fn)); n != 0 {
			t.Errorf("got %d runs, want 0", n)
		}
		weir.checkCall(id, storage.StateFailed, 0, "cancelled")
	})
}

func TestCanceledCallIsNotRetriedWithoutNotification(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 2, func(s *function.Spec) { s.AsyncConcurrency = 1 }).respond = func(r *http.Request) queue.Response {
			respondAfter(500 * time.Millisecond)(r)
			return queue.Response{Status: 500}
		}
		weirs := []*instance{env.start(0, nil), env.start(1, nil)}
		id := weirs[0].submit(fn, nil)
		time.Sleep(10 * time.Millisecond)
		env.failStore("Notify", "", -1)
		weirs[1-env.runs(fn)[0].rank].checkCancel(id)
		time.Sleep(time.Minute)
		weirs[0].checkCall(id, storage.StateFailed, 0, "cancelled")
		if n := len(env.runs(fn)); n != 1 {
			t.Errorf("got %d runs, want 1", n)
		}
	})
}

func TestCanceledCallNeverRunsWithoutNotification(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 2, func(s *function.Spec) { s.AsyncConcurrency = 1 }).respond = func(r *http.Request) queue.Response {
			if r.RequestURI == "/long" {
				return respondAfter(700 * time.Millisecond)(r)
			}
			return respondAfter(10 * time.Millisecond)(r)
		}
		weirs := []*instance{env.start(0, nil), env.start(1, nil)}
		submit := func(path string) storage.ID {
			return weirs[0].submit(fn, func(m *storage.Message) { m.Path = path })
		}
		for range 20 {
			submit("/")
		}
		submit("/long")
		id := submit("/")
		env.waitFor("the long call runs", time.Second, func() bool { return len(env.runs(fn)) == 21 })
		time.Sleep(100 * time.Millisecond)
		if b, _ := env.memory.Store().Backlogs(ctx); b[storage.LaneOf(fn)].Delivered != 2 {
			t.Fatalf("got backlog %+v, want 2 delivered calls", b)
		}
		env.failStore("Notify", "", -1)
		weirs[1-env.runs(fn)[0].rank].checkCancel(id)
		time.Sleep(time.Minute)
		if n := len(env.runs(fn)); n != 21 {
			t.Errorf("got %d runs, want 21", n)
		}
	})
}

func TestCancelOfEndedAndUnknownCalls(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondAfter(time.Second)
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(500 * time.Millisecond)
		env.setLatency(100 * time.Millisecond)
		time.Sleep(550 * time.Millisecond) // its outcome is being stored
		if call, err := weir.Cancel(ctx, id); !errors.Is(err, storage.ErrEnded) || call.State != storage.StateSucceeded {
			t.Errorf("Cancel of an ended call: got %s, %v, want succeeded, ErrEnded", call.State, err)
		}
		env.setLatency(0)
		for _, id := range []storage.ID{{Seq: 1}, {Seq: 7, Nonce: id.Nonce}, {}} {
			if _, err := weir.Cancel(ctx, id); !errors.Is(err, storage.ErrNotFound) {
				t.Errorf("Cancel of an unknown call: got %v, want ErrNotFound", err)
			}
			if _, err := weir.LookUpCall(ctx, id); !errors.Is(err, storage.ErrNotFound) {
				t.Errorf("Call of an unknown call: got %v, want ErrNotFound", err)
			}
		}
	})
}

// If Cancel removes a call, but cannot store its outcome, the next Cancel stores it.
func TestCancelAfterFailedCancel(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, func(s *function.Spec) {
			s.Retry = function.RetryPolicy{Attempts: 3, Codes: []int{500}, MinWait: time.Hour, MaxWait: time.Hour}
		}).respond = func(*http.Request) queue.Response { return queue.Response{Began: true, Status: 500} }
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(time.Minute)
		weir.checkCall(id, storage.StateRetrying, 1, "the function answered 500")
		env.failStore("Save", "", -1)
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := weir.Cancel(limited, id); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("Cancel without a store: got %v, want ErrUnavailable", err)
		}
		env.failStore("Save", "", 0)
		weir.checkCancel(id)
	})
}

func TestCancelWhileCallStarts(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.setLatency(time.Millisecond)
		f := env.putFunction(fn, 4, nil)
		f.respond = respondAfter(10 * time.Millisecond)
		weir := env.start(0, nil)
		for i := range 200 {
			id := weir.submit(fn, nil)
			time.Sleep(time.Duration(i%40) * 500 * time.Microsecond)
			call, err := weir.Cancel(ctx, id)
			now := time.Now()
			switch {
			case errors.Is(err, storage.ErrEnded):
				if call.State != storage.StateSucceeded {
					t.Errorf("got ended call %s, want succeeded", call.State)
				}
			case err != nil:
				t.Errorf("Cancel: %v", err)
			default:
				time.Sleep(50 * time.Millisecond)
				for _, r := range env.runs(fn) {
					if r.id == id.CallID() && !r.start.Before(now) {
						t.Errorf("call %d started after it was canceled", i)
					}
				}
				weir.checkCall(id, storage.StateFailed, 0, "cancelled")
			}
		}
	})
}

//test:slow
func TestIdempotencyKey(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil)
		other := function.Ref{Name: "other", Namespace: "ns"}
		env.putFunction(other, 1, nil)
		weir, second := env.start(0, nil), env.start(0, nil)
		submit := func(weir *instance, ref function.Ref, key string) (storage.ID, bool) {
			t.Helper()
			id, duplicate, err := weir.Submit(ctx, &storage.Message{Function: ref, Method: "POST", Path: "/"}, key)
			if err != nil {
				t.Fatal(err)
			}
			return id, duplicate
		}
		first, duplicate := submit(weir, fn, "key")
		if duplicate {
			t.Error("the first call is a duplicate")
		}
		// The call is queued, has ended, and has ended long ago.
		for _, wait := range []time.Duration{0, time.Second, 10 * time.Minute, 45 * time.Minute} {
			time.Sleep(wait)
			for _, weir := range []*instance{weir, second} {
				if id, duplicate := submit(weir, fn, "key"); id != first || !duplicate {
					t.Errorf("after %v: got %s, duplicate %v, want %s, true", wait, id, duplicate, first)
				}
			}
		}
		if n := len(env.runs(fn)); n != 1 {
			t.Errorf("got %d runs, want 1", n)
		}
		if id, duplicate := submit(weir, other, "key"); id == first || duplicate {
			t.Error("the same key of another function is a duplicate")
		}
		if id, duplicate := submit(weir, fn, "another"); id == first || duplicate {
			t.Error("another key is a duplicate")
		}
		time.Sleep(10 * time.Minute)
		late, duplicate := submit(weir, fn, "key")
		if duplicate || late == first {
			t.Error("the key is a duplicate after the window")
		}
	})
}

func TestIdempotencyKeyOfAQueuedCall(t *testing.T) {
	runTest(t, queuetest.Config{Window: time.Minute}, func(env *testEnv) {
		env.putFunction(fn, 0, nil)
		weir := env.start(0, nil)
		m := func() *storage.Message { return &storage.Message{Function: fn, Method: "POST", Path: "/"} }
		// The store has the call, but Submit returns an error. The second Submit does not store it again.
		env.failStore("Save", "", 1)
		if _, _, err := weir.Submit(ctx, m(), "key"); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("store unavailable: got %v, want ErrUnavailable", err)
		}
		first, _, err := weir.Submit(ctx, m(), "key")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Minute) // longer than the store's window
		if id, duplicate, err := weir.Submit(ctx, m(), "key"); err != nil || !duplicate || id != first {
			t.Errorf("got %s, duplicate %v, %v, want %s, true", id, duplicate, err, first)
		}
		if n := env.memory.Items(); n != 1 {
			t.Errorf("got %d items, want 1", n)
		}
	})
}

func TestSubmitFails(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 64 << 10, MaxItems: 2}, func(env *testEnv) {
		env.putFunction(fn, 0, nil)
		weir := env.start(0, nil)
		submit := func(body int, key string) error {
			_, _, err := weir.Submit(ctx, &storage.Message{Function: fn, Method: "POST", Path: "/", Body: make([]byte, body)}, key)
			return err
		}
		for _, key := range []string{"", "key"} {
			if err := submit(64<<10, key); !errors.Is(err, storage.ErrTooLarge) {
				t.Errorf("body too large: got %v, want ErrTooLarge", err)
			}
			env.failStore("Put", "", 1)
			if err := submit(1, key); !errors.Is(err, storage.ErrUnavailable) {
				t.Errorf("store unavailable: got %v, want ErrUnavailable", err)
			}
			env.failStore("Put", "", 0)
			if err := submit(50<<10, key); err != nil {
				t.Errorf("large body: %v", err)
			}
		}
		if err := submit(1, ""); !errors.Is(err, storage.ErrFull) {
			t.Errorf("store full: got %v, want ErrFull", err)
		}
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		if _, _, err := weir.Submit(canceled, &storage.Message{Function: fn}, ""); err == nil {
			t.Error("Submit with a canceled context: got no error")
		}
		if got := weir.Backlog(fn).Ready; got > 2 {
			t.Errorf("got backlog %d, want at most 2", got)
		}
	})
}

func TestLargestCallFitsInDeadLetters(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 64 << 10}, func(env *testEnv) {
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 1 }).respond = respondWith(500)
		weir := env.start(0, nil)
		id := weir.submit(fn, func(m *storage.Message) { m.Body = make([]byte, 55<<10) })
		synctest.Wait()
		weir.checkCall(id, storage.StateDead, 1, "attempts: the function answered 500")
		if d, err := weir.DeadLetter(ctx, id); err != nil || len(d.Body) != 55<<10 {
			t.Errorf("got dead letter with %d bytes, %v", len(d.Body), err)
		}
	})
}
