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
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var ctx = context.Background()

// runTimes returns the time of each run, relative to start.
func (env *testEnv) runTimes(ref function.Ref, start time.Time) (at []time.Duration) {
	for _, r := range env.runs(ref) {
		at = append(at, r.start.Sub(start))
	}
	return at
}

func seconds(all ...float64) (at []time.Duration) {
	for _, s := range all {
		at = append(at, time.Duration(s*float64(time.Second)))
	}
	return at
}

func TestRetries(t *testing.T) {
	for name, c := range map[string]struct {
		codes    []int
		rules    func(*function.RetryPolicy)
		at       []time.Duration
		state    storage.State
		reason   string
		attempts int
	}{
		"no retry":                 {[]int{200}, nil, seconds(0), storage.StateSucceeded, "", 1},
		"redirect is not retried":  {[]int{302}, nil, seconds(0), storage.StateFailed, "status: the function answered 302", 1},
		"code that is not retried": {[]int{404}, nil, seconds(0), storage.StateFailed, "status: the function answered 404", 1},
		"second succeeds":          {[]int{500, 200}, nil, seconds(0, 1), storage.StateSucceeded, "", 2},
		"third succeeds":           {[]int{500, 503, 200}, nil, seconds(0, 1, 3), storage.StateSucceeded, "", 3},
		"second is not retried":    {[]int{500, 400}, nil, seconds(0, 1), storage.StateFailed, "status: the function answered 400", 2},
		"all attempts fail":        {[]int{500}, nil, seconds(0, 1, 3), storage.StateDead, "attempts: the function answered 500", 3},
		"wait is limited":          {[]int{500}, func(r *function.RetryPolicy) { r.Attempts = 6 }, seconds(0, 1, 3, 6, 9, 12), storage.StateDead, "attempts: the function answered 500", 6},
		"one attempt":              {[]int{500}, func(r *function.RetryPolicy) { r.Attempts = 1 }, seconds(0), storage.StateDead, "attempts: the function answered 500", 1},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				f := env.putFunction(fn, 1, func(s *function.Spec) {
					if c.rules != nil {
						c.rules(&s.Retry)
					}
				})
				f.respond = respondWith(c.codes...)
				weir := env.start(0, nil)
				time.Sleep(77 * time.Millisecond)
				start := time.Now()
				id := weir.submit(fn, nil)
				time.Sleep(time.Minute)
				weir.checkCall(id, c.state, c.attempts, c.reason)
				if got := env.runTimes(fn, start); !slices.Equal(got, c.at) {
					t.Errorf("got runs at %v, want %v", got, c.at)
				}
				for i, r := range env.runs(fn) {
					if got := r.header.Get("X-Retry"); got != fmt.Sprint(i) {
						t.Errorf("run %d: got X-Retry %s", i, got)
					}
				}
				if env.memory.Items() != 0 {
					t.Error("the call is still queued")
				}
				letters, err := lettersOf(weir.DeadLetters(ctx, fn, 0, 10))
				if err != nil || (len(letters) == 1) != (c.state != storage.StateSucceeded) {
					t.Errorf("got %d dead letters, %v", len(letters), err)
				}
			})
		})
	}
}

func TestCallShowsNextRetry(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondWith(503, 200)
		weir := env.start(0, nil)
		start := time.Now()
		id := weir.submit(fn, nil)
		time.Sleep(500 * time.Millisecond)
		call := weir.checkCall(id, storage.StateRetrying, 1, "the function answered 503")
		if call.Code != 503 || !call.Next.Equal(start.Add(time.Second)) || call.MaxAttempts != 3 || !call.Ended.Equal(start) {
			t.Errorf("got call %+v", call)
		}
		time.Sleep(time.Second)
		if call := weir.checkCall(id, storage.StateSucceeded, 2, ""); call.Code != 200 || !call.Next.IsZero() {
			t.Errorf("got call %+v", call)
		}
	})
}

func TestRetryUsesCurrentSettingsOfTheFunction(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondWith(500)
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(500 * time.Millisecond)
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 2 })
		time.Sleep(time.Second)
		weir.checkCall(id, storage.StateDead, 2, "attempts: the function answered 500")
	})
}

func TestRetryAfter(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		var after atomic.Value
		after.Store("7")
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: 429, Header: http.Header{"Retry-After": {after.Load().(string)}}}
		}
		weir := env.start(0, func(c *queue.Config) { c.MaxAge = time.Hour })
		start := time.Now()
		id := weir.submit(fn, nil)
		time.Sleep(6 * time.Second)
		weir.checkCall(id, storage.StateRetrying, 1, "the function answered 429")
		after.Store("31536000")
		time.Sleep(2 * time.Second)
		// The call would expire before that, so Retry-After is ignored.
		weir.checkCall(id, storage.StateRetrying, 2, "the function answered 429")
		time.Sleep(2 * time.Second)
		weir.checkCall(id, storage.StateDead, 3, "attempts: the function answered 429")
		if got := env.runTimes(fn, start); !slices.Equal(got, seconds(0, 7, 9)) {
			t.Errorf("got runs at %v, want 0 s, 7 s, 9 s", got)
		}
	})
}

// The next instance keeps the time and the number of attempts.
func TestRetrySurvivesKill(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.MinWait, s.Retry.MaxWait = 40*time.Second, 40*time.Second }).respond = respondWith(500)
		weir := env.start(0, nil)
		start := time.Now()
		// The record is stored, but the store does not know the delay.
		env.failStore("Retry", "", -1)
		id := weir.submit(fn, nil)
		time.Sleep(time.Second)
		weir.kill()
		env.failStore("Retry", "", 0)
		next := env.start(0, nil)
		time.Sleep(30 * time.Second)
		next.checkCall(id, storage.StateRetrying, 1, "the function answered 500")
		time.Sleep(2 * time.Minute)
		next.checkCall(id, storage.StateDead, 3, "attempts: the function answered 500")
		if got := env.runTimes(fn, start); !slices.Equal(got, seconds(0, 40, 80)) {
			t.Errorf("got runs at %v, want 0 s, 40 s, 80 s", got)
		}
	})
}

func TestRefusalIsNoAttempt(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 1, nil)
		f.refuseReason = "provider unavailable"
		weir := env.start(0, func(c *queue.Config) { c.MaxAge = 10 * time.Minute })
		start := time.Now()
		id := weir.submit(fn, nil)
		time.Sleep(time.Minute)
		call := weir.checkCall(id, storage.StateQueued, 0, "provider unavailable")
		if wait := time.Until(call.Next); wait <= 0 || wait > 30*time.Second {
			t.Errorf("got next delivery in %v, want at most 30s", wait)
		}
		env.pods.update(fn, func(f *fakeFunction) { f.refuseReason = "" })
		time.Sleep(31 * time.Second)
		weir.checkCall(id, storage.StateSucceeded, 1, "")
		if at := env.runTimes(fn, start); len(at) != 1 {
			t.Errorf("got runs at %v, want one", at)
		}
	})
}

//test:slow
func TestFewCallsAreSentToARefusingFunction(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 0, nil)
		f.refuseReason = "forbidden"
		weir := env.start(0, nil)
		for range 1000 {
			weir.submit(fn, nil)
		}
		time.Sleep(5 * time.Minute)
		var tries int
		env.pods.read(fn, func(f *fakeFunction) { tries = f.deliveries })
		// A few calls are sent, each twice a minute.
		if tries > 200 {
			t.Errorf("got %d deliveries in five minutes, want at most 200", tries)
		}
		env.pods.update(fn, func(f *fakeFunction) { f.refuseReason, f.startedPods, f.limit = "", 1, 10 })
		env.waitFor("all calls have ended", 3*time.Minute, func() bool { return env.memory.Items() == 0 })
	})
}

func TestRefusedCallDoesNotDelayOthers(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, nil).respond = func(r *http.Request) queue.Response {
			a := respondAfter(10 * time.Millisecond)(r)
			if r.RequestURI == "/bad" {
				a = queue.Response{Status: 431, Reason: "header"}
			}
			return a
		}
		weir := env.start(0, nil)
		for i := range 1000 {
			weir.submit(fn, func(m *storage.Message) {
				if i%100 == 50 {
					m.Path = "/bad"
				}
			})
		}
		took := env.waitFor("the other calls have ended", 20*time.Second, func() bool { return env.memory.Items() == 10 })
		if took > 5700*time.Millisecond {
			t.Errorf("got %v for the other calls, want at most 5.7s", took)
		}
	})
}

func TestWaitingCallExpires(t *testing.T) {
	for name, prepare := range map[string]func(env *testEnv, f *fakeFunction){
		"refused":          func(_ *testEnv, f *fakeFunction) { f.refuseReason = "no" },
		"pod never starts": func(_ *testEnv, f *fakeFunction) { f.startedPods = 0 },
		"function deleted": func(env *testEnv, _ *fakeFunction) { env.fleet.Delete(fn) },
		"no free slot":     func(_ *testEnv, f *fakeFunction) { f.limit = 0 },
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				f := env.putFunction(fn, 1, nil)
				weir := env.start(0, func(c *queue.Config) { c.MaxAge = 10 * time.Minute })
				prepare(env, f)
				start := time.Now()
				var ids []storage.ID
				for range 50 {
					ids = append(ids, weir.submit(fn, nil))
				}
				time.Sleep(9*time.Minute + 59*time.Second)
				if letters, err := lettersOf(weir.DeadLetters(ctx, fn, 0, 1)); err != nil || len(letters) > 0 {
					t.Fatalf("before MaxAge: got %d dead letters, %v, want 0", len(letters), err)
				}
				late := weir.submit(fn, nil)
				env.waitFor("all old calls have expired", 4*time.Minute, func() bool { return env.memory.Items() == 1 })
				// A call in the gateway expires after the gateway has refused it.
				if took := time.Since(start); took > 10*time.Minute+holdTime+35*time.Second {
					t.Errorf("got %v until all had expired", took)
				}
				for _, id := range ids {
					call := weir.getCall(id)
					if reason, _, _ := strings.Cut(call.Reason, ":"); call.State != storage.StateDead || reason != "expired" || call.Attempts != 0 {
						t.Errorf("got %s (%s) after %d attempts, want dead (expired) after 0", call.State, call.Reason, call.Attempts)
					}
				}
				if call := weir.getCall(late); call.State != storage.StateQueued && call.State != storage.StateRunning {
					t.Errorf("newer call: got %s, want queued or running", call.State)
				}
				if len(env.runs(fn)) > 0 {
					t.Error("got a run, want none")
				}
			})
		})
	}
}

func TestRunningCallDoesNotExpire(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondAfter(time.Hour)
		weir := env.start(0, func(c *queue.Config) { c.MaxAge = time.Minute })
		id := weir.submit(fn, nil)
		time.Sleep(time.Second)
		env.fleet.Delete(fn)
		time.Sleep(time.Hour)
		weir.checkCall(id, storage.StateSucceeded, 1, "")
	})
}

func TestMaxRunInterruptsCall(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 2 }).respond = respondAfter(time.Hour)
		weir := env.start(0, func(c *queue.Config) { c.MaxRun = time.Minute })
		id := weir.submit(fn, nil)
		time.Sleep(3 * time.Minute)
		if call := weir.checkCall(id, storage.StateDead, 2, "attempts: it ran for longer than 1m0s (WEIR_ASYNC_MAX_TIME)"); call.Code != 504 {
			t.Errorf("got code %d, want 504", call.Code)
		}
	})
}

// The time that a call waits for a slot does not count for MaxRun, only for MaxAge.
//
//test:slow
func TestWaitingIsNotRunning(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondAfter(50 * time.Minute)
		weir := env.start(0, func(c *queue.Config) { c.MaxRun, c.MaxAge, c.ResultTTL = time.Hour, 140*time.Minute, 24*time.Hour })
		ids := []storage.ID{weir.submit(fn, nil), weir.submit(fn, nil), weir.submit(fn, nil), weir.submit(fn, nil)}
		time.Sleep(3 * time.Hour)
		expired := 0
		for _, id := range ids { // they may run in any order
			if weir.getCall(id).State == storage.StateDead {
				weir.checkCall(id, storage.StateDead, 0, "expired")
				expired++
			} else {
				weir.checkCall(id, storage.StateSucceeded, 1, "")
			}
		}
		if expired != 1 {
			t.Errorf("%d calls expired, want 1", expired)
		}
	})
}

func TestInterruptedResponseIsAnAttempt(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		n := 0
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response {
			if n++; n == 1 {
				return queue.Response{Began: true, Status: 502, Reason: "cut", Body: []byte("connection reset\n")}
			}
			return queue.Response{Status: 200}
		}
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(500 * time.Millisecond)
		weir.checkCall(id, storage.StateRetrying, 1, "cut: connection reset; the handler crashed or closed the connection")
		time.Sleep(time.Second)
		weir.checkCall(id, storage.StateSucceeded, 2, "")
	})
}

func TestWaitingCallShowsReasonOfRefusal(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: 503, Reason: "not_started", Body: []byte("no replica has started:\n" + strings.Repeat("x", 1<<20))}
		}
		weir := env.start(0, func(c *queue.Config) { c.MaxAge = time.Minute })
		id := weir.submit(fn, nil)
		time.Sleep(500 * time.Millisecond)
		call := weir.getCall(id)
		if call.State != storage.StateQueued || !strings.HasPrefix(call.Reason, "not_started: no replica has started: xxx") || len(call.Reason) > 300 {
			t.Errorf("got %s (%s), want queued (not_started)", call.State, call.Reason)
		}
		time.Sleep(2 * time.Minute)
		if call := weir.getCall(id); call.State != storage.StateDead || !strings.HasPrefix(call.Reason, "expired: not_started: no replica") || call.Attempts != 0 {
			t.Errorf("got %s (%s) after %d attempts, want dead (expired) after 0", call.State, call.Reason, call.Attempts)
		}
	})
}

func TestUndecodableItemBecomesDeadLetter(t *testing.T) {
	other := (&storage.Message{Function: function.Ref{Name: "other", Namespace: "ns"}, Method: "GET", Path: "/", Accepted: time.Now()}).Encode()
	late := (&storage.Message{Function: fn, Method: "GET", Path: "/", Accepted: time.Unix(1<<40, 0)}).Encode()
	for name, data := range map[string][]byte{"garbage": []byte("garbage"), "empty": {}, "other function": other, "invalid time": late} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.putFunction(fn, 1, nil)
				weir := env.start(0, nil)
				if _, _, err := env.memory.Store().Put(ctx, storage.LaneOf(fn), data, ""); err != nil {
					t.Fatal(err)
				}
				id := weir.submit(fn, nil)
				time.Sleep(2 * time.Second)
				weir.checkCall(id, storage.StateSucceeded, 1, "")
				letters, err := lettersOf(weir.DeadLetters(ctx, function.Ref{}, 0, 10))
				if err != nil || len(letters) != 1 || !strings.HasPrefix(letters[0].Reason, "undecodable: ") || letters[0].Function != "fn.ns" || letters[0].BodySize != len(data) {
					t.Fatalf("got dead letters %+v, %v", letters, err)
				}
				dead, _ := storage.ParseID(letters[0].ID)
				d, err := weir.DeadLetter(ctx, dead)
				if err != nil || string(d.Body) != string(data) {
					t.Errorf("got dead letter %+v, %v", d, err)
				}
				if _, err := weir.ResendDeadLetter(ctx, dead); !errors.Is(err, queue.ErrUndecodable) {
					t.Errorf("Resend: got %v, want ErrUndecodable", err)
				}
				if env.memory.Items() != 0 {
					t.Error("the call is still queued")
				}
			})
		})
	}
}

func TestDeadLetters(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		other := function.Ref{Name: "other", Namespace: "ns"}
		for _, ref := range []function.Ref{fn, other} {
			env.putFunction(ref, 1, func(s *function.Spec) { s.Retry.Attempts = 1 }).respond = func(*http.Request) queue.Response {
				return queue.Response{Status: 500, Body: []byte("why not")}
			}
		}
		weir := env.start(0, nil)
		var ids []storage.ID
		for i := range 6 {
			ids = append(ids, weir.submit([]function.Ref{fn, other}[i%2], func(m *storage.Message) {
				m.Body, m.Path, m.Host, m.Header = []byte("the body"), "/x?y", "h", http.Header{"X-A": {"b"}}
			}))
			synctest.Wait()
		}
		list := func(ref function.Ref, after uint64, n int) (got []string, last uint64) {
			letters, err := lettersOf(weir.DeadLetters(ctx, ref, after, n))
			if err != nil {
				t.Fatal(err)
			}
			for _, d := range letters {
				if d.Header != nil || d.Body != nil || d.BodySize != 8 || d.Result == nil || d.Result.Body != nil || d.State != storage.StateDead || d.Path != "/x?y" {
					t.Errorf("got dead letter %+v in a list", d)
				}
				got, last = append(got, d.ID), d.Number
			}
			return got, last
		}
		text := func(indexes ...int) (want []string) {
			for _, i := range indexes {
				want = append(want, ids[i].String())
			}
			return want
		}
		first, last := list(function.Ref{}, 0, 4)
		second, end := list(function.Ref{}, last, 4)
		none, _ := list(function.Ref{}, end, 4)
		one, _ := list(other, 0, 10)
		if !slices.Equal(first, text(0, 1, 2, 3)) || !slices.Equal(second, text(4, 5)) || len(none) > 0 || !slices.Equal(one, text(1, 3, 5)) {
			t.Errorf("got pages %v, %v, %v, and %v of one function", first, second, none, one)
		}
		d, err := weir.DeadLetter(ctx, ids[0])
		if err != nil || string(d.Body) != "the body" || d.Header.Get("X-A") != "b" || string(d.Result.Body) != "why not" || d.Code != 500 || d.Host != "h" || d.Method != "POST" {
			t.Errorf("got dead letter %+v, %v", d, err)
		}
		if err := weir.DeleteDeadLetter(ctx, ids[1]); err != nil {
			t.Error(err)
		}
		for _, id := range []storage.ID{ids[1], {Seq: 1}} {
			if err := weir.DeleteDeadLetter(ctx, id); !errors.Is(err, storage.ErrNotFound) {
				t.Errorf("Drop: got %v, want ErrNotFound", err)
			}
			if _, err := weir.ResendDeadLetter(ctx, id); !errors.Is(err, storage.ErrNotFound) {
				t.Errorf("Resend: got %v, want ErrNotFound", err)
			}
		}
		time.Sleep(2 * queue.DefaultResultTTL)
		weir.checkCall(ids[0], storage.StateDead, 1, "attempts: the function answered 500")
		if _, err := weir.Cancel(ctx, ids[0]); !errors.Is(err, storage.ErrEnded) {
			t.Errorf("Cancel: got %v, want ErrEnded", err)
		}
	})
}

//test:slow
func TestResend(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 1 })
		f.respond = respondWith(500, 200)
		weir := env.start(0, nil)
		id := weir.submit(fn, func(m *storage.Message) { m.Body = []byte("the body") })
		time.Sleep(26 * time.Hour)
		weir.checkCall(id, storage.StateDead, 1, "attempts: the function answered 500")
		// The dead letter is deleted after the new call is stored.
		env.failStore("Put", "", 1)
		if _, err := weir.ResendDeadLetter(ctx, id); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("store unavailable: got %v, want ErrUnavailable", err)
		}
		env.failStore("DeleteDeadLetter", "", 1)
		again, err := weir.ResendDeadLetter(ctx, id)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		call := weir.checkCall(again, storage.StateSucceeded, 1, "")
		if call.Resent != id.String() || call.CallID != id.CallID() || again == id {
			t.Errorf("got new call %+v", call)
		}
		// The dead letter was not deleted. A second ResendDeadLetter creates no second call.
		if twice, err := weir.ResendDeadLetter(ctx, id); err != nil || twice != again {
			t.Errorf("second Resend: got %s, %v, want %s", twice, err, again)
		}
		if _, err := weir.DeadLetter(ctx, id); !errors.Is(err, storage.ErrNotFound) {
			t.Errorf("after Resend: got %v, want ErrNotFound", err)
		}
		if n := len(env.runs(fn)); n != 2 {
			t.Errorf("got %d runs, want 2", n)
		}
		env.pods.update(fn, func(f *fakeFunction) { f.respond = respondWith(500) })
		last := weir.submit(fn, nil)
		synctest.Wait()
		env.fleet.Delete(fn)
		if _, err := weir.ResendDeadLetter(ctx, last); !errors.Is(err, function.ErrNotFound) {
			t.Errorf("Resend to a deleted function: got %v, want ErrNotFound", err)
		}
	})
}

func TestCallRunsOnceWhileOutcomeCannotBeStored(t *testing.T) {
	for name, c := range map[string]struct {
		method   string
		code     int
		callback bool
	}{
		"record":      {"Save", 200, false},
		"ack":         {"Ack", 200, false},
		"dead letter": {"AddDeadLetter", 500, false},
		"callback":    {"Put", 200, true},
		"retry":       {"Retry", 500, false},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.putFunction(fn, 1, func(s *function.Spec) {
					s.Retry.Attempts = 1
					if c.method == "Retry" {
						s.Retry.Attempts = 2
					}
				}).respond = respondWith(c.code)
				weir := env.start(0, func(c *queue.Config) { c.Callbacks.Own = []string{"weir"} })
				id := weir.submit(fn, func(m *storage.Message) {
					if c.callback {
						m.Callback = "http://127.0.0.1:1/refused"
					}
				})
				lane := storage.Lane("")
				if c.callback {
					lane = storage.CallbackLane
				}
				env.failStore(c.method, lane, -1)
				time.Sleep(50 * time.Second) // more than three leases
				if got := len(env.runs(fn)); got != 1 && c.method != "Retry" {
					t.Errorf("got %d runs, want 1", got)
				}
				env.failStore(c.method, lane, 0)
				time.Sleep(30 * time.Second)
				if call := weir.getCall(id); !call.State.Ended() {
					t.Errorf("got %s (%s), want it to have ended", call.State, call.Reason)
				}
				runs := 1
				if c.method == "Retry" {
					runs = 2
				}
				if got := len(env.runs(fn)); got != runs {
					t.Errorf("at the end: got %d runs, want %d", got, runs)
				}
			})
		})
	}
}

// The instance is killed after it has stored the outcome and before the acknowledgement.
func TestEndedCallDoesNotRunAgain(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil)
		weir := env.start(0, nil)
		env.failStore("Ack", "", -1)
		id := weir.submit(fn, nil)
		time.Sleep(time.Second)
		weir.kill()
		env.failStore("Ack", "", 0)
		next := env.start(0, nil)
		time.Sleep(20 * time.Second)
		next.checkCall(id, storage.StateSucceeded, 1, "")
		if got := len(env.runs(fn)); got != 1 || env.memory.Items() != 0 {
			t.Errorf("got %d runs, %d items, want 1, 0", got, env.memory.Items())
		}
	})
}

// The store was killed too, and does not know that it has delivered the call. So the call runs again, but
// its stored outcome does not change.
func TestSecondRunDoesNotChangeOutcome(t *testing.T) {
	for name, duration := range map[string]time.Duration{"short": 500 * time.Millisecond, "long": 30 * time.Second} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				f := env.putFunction(fn, 1, nil)
				weir := env.start(0, nil)
				env.failStore("Ack", "", -1)
				id := weir.submit(fn, nil)
				time.Sleep(time.Second)
				weir.kill()
				env.failStore("Ack", "", 0)
				env.memory.ForgetTimes()
				f.respond = respondAfter(duration)
				next := env.start(0, nil)
				time.Sleep(time.Minute)
				next.checkCall(id, storage.StateSucceeded, 1, "")
				if got := len(env.runs(fn)); got != 2 || env.memory.Items() != 0 {
					t.Errorf("got %d runs, %d items, want 2, 0", got, env.memory.Items())
				}
			})
		})
	}
}

func TestCallsOfAKilledInstanceRunAgain(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, nil).respond = respondAfter(time.Minute)
		weir := env.start(0, nil)
		ids := []storage.ID{weir.submit(fn, nil), weir.submit(fn, nil), weir.submit(fn, nil)}
		time.Sleep(2 * time.Second)
		weir.kill()
		next := env.start(0, nil)
		time.Sleep(3 * time.Minute)
		for _, id := range ids {
			next.checkCall(id, storage.StateSucceeded, 1, "")
		}
	})
}
