package queue_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// 30 calls of one second, and pods for five at once.
func TestThirtyCallsFiveAtOnce(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 5, nil)
		f.respond = respondAfter(time.Second)
		weir := env.start(0, nil)
		var ids []storage.ID
		start := time.Now()
		for range 30 {
			ids = append(ids, weir.submit(fn, nil))
		}
		env.waitFor("all 30 have ended", 10*time.Second, func() bool { return env.memory.Items() == 0 })
		if took := time.Since(start); took > 6100*time.Millisecond {
			t.Errorf("got %v for 30 calls, want at most 6.1s", took)
		}
		env.pods.read(fn, func(f *fakeFunction) {
			if f.maxRunning != 5 || len(f.runs) != 30 {
				t.Errorf("got %d runs, %d at once, want 30, 5 at once", len(f.runs), f.maxRunning)
			}
		})
		for _, id := range ids {
			weir.checkCall(id, storage.StateSucceeded, 1, "")
		}
	})
}

// Calls are fetched in advance, so that pods do not wait for the store.
func TestShortCallsKeepPodsBusy(t *testing.T) {
	for name, limit := range map[string]int{"one": 1, "five": 5, "forty": 40} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.setLatency(2 * time.Millisecond)
				f := env.putFunction(fn, limit, nil)
				f.respond = respondAfter(10 * time.Millisecond)
				weir := env.start(0, nil)
				n := min(200*limit, 3000)
				for range n {
					go weir.submit(fn, nil)
				}
				time.Sleep(5 * time.Millisecond)
				start := time.Now()
				env.waitFor("all have ended", time.Minute, func() bool { return env.memory.Items() == 0 })
				took := time.Since(start)
				env.pods.read(fn, func(f *fakeFunction) {
					if busy := f.busyTime.Seconds() / took.Seconds() / float64(limit); busy < 0.9 {
						t.Errorf("the pods were busy for %.0f %% of %v, want at least 90 %%", 100*busy, took)
					}
					if f.maxRunning > limit {
						t.Errorf("got %d running calls, want at most %d", f.maxRunning, limit)
					}
				})
			})
		})
	}
}

func TestFewCallsWaitInTheGateway(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 3, nil)
		f.respond = respondAfter(20 * time.Millisecond)
		weir := env.start(0, nil)
		for range 500 {
			weir.submit(fn, nil)
		}
		most := 0
		for i := 0; env.memory.Items() > 0; i++ {
			time.Sleep(time.Millisecond)
			if i%70 == 0 {
				env.pods.update(fn, func(f *fakeFunction) { f.limit = 1 + i/70%5 })
			}
			env.pods.read(fn, func(f *fakeFunction) { most = max(most, f.waiting) })
			if i > 20_000 {
				t.Fatal("not all calls have ended after 20s")
			}
		}
		// The pods run up to 5 calls at once.
		if most > 5 {
			t.Errorf("got %d calls waiting in the gateway, want at most 5", most)
		}
	})
}

func TestFunctionWithoutPodsGetsOneCall(t *testing.T) {
	for name, instances := range map[string]int{"one instance": 1, "three instances": 3} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.instances = instances
				f := env.putFunction(fn, 0, nil)
				f.respond = respondAfter(time.Second)
				var weirs []*instance
				for rank := range instances {
					weirs = append(weirs, env.start(rank, nil))
				}
				for range 20 {
					weirs[0].submit(fn, nil)
				}
				time.Sleep(90 * time.Second)
				env.pods.read(fn, func(f *fakeFunction) {
					if f.waiting != 1 {
						t.Errorf("got %d calls waiting in the gateway, want the one that wakes the function", f.waiting)
					}
				})
				env.pods.update(fn, func(f *fakeFunction) { f.startedPods, f.limit = 1, 6 })
				start := time.Now()
				env.waitFor("all have ended", time.Minute, func() bool { return env.memory.Items() == 0 })
				if took := time.Since(start); took > 5500*time.Millisecond {
					t.Errorf("got %v for 20 calls, 6 at once, want at most 5.5s", took)
				}
				env.pods.read(fn, func(f *fakeFunction) {
					if f.maxRunning != 6 || len(f.runs) != 20 {
						t.Errorf("got %d runs, %d at once, want 20, 6 at once", len(f.runs), f.maxRunning)
					}
				})
			})
		})
	}
}

func TestAsyncConcurrencyLimitsAllInstancesTogether(t *testing.T) {
	for _, c := range []struct{ maxRunning, instances int }{{1, 1}, {1, 2}, {3, 2}, {5, 3}, {2, 3}} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			env.instances = c.instances
			f := env.putFunction(fn, 30, func(s *function.Spec) { s.AsyncConcurrency = c.maxRunning })
			f.respond = respondAfter(100 * time.Millisecond)
			var weirs []*instance
			for rank := range c.instances {
				weirs = append(weirs, env.start(rank, nil))
			}
			for range 60 {
				weirs[0].submit(fn, nil)
			}
			time.Sleep(1030 * time.Millisecond)
			env.pods.read(fn, func(f *fakeFunction) {
				n := 0
				for _, at := range f.running {
					n += at
				}
				if n+f.waiting != c.maxRunning || f.maxRunning > c.maxRunning {
					t.Errorf("AsyncConcurrency %d, %d instances: got at most %d running calls, now %d running, %d waiting", c.maxRunning, c.instances, f.maxRunning, n, f.waiting)
				}
			})
			env.waitFor("all have ended", time.Minute, func() bool { return env.memory.Items() == 0 })
		})
	}
}

func TestFunctionsDoNotBlockEachOther(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		quick, noPods, deleted := function.Ref{Name: "quick", Namespace: "ns"}, function.Ref{Name: "no-pods", Namespace: "ns"}, function.Ref{Name: "deleted", Namespace: "ns"}
		env.putFunction(fn, 2, nil).respond = respondAfter(time.Hour)
		env.putFunction(noPods, 0, nil)
		env.putFunction(deleted, 1, nil)
		env.putFunction(quick, 1, nil)
		weir := env.start(0, nil)
		for range 1000 {
			weir.submit(fn, nil)
			weir.submit(noPods, nil)
		}
		env.fleet.Delete(deleted)
		for range 1000 {
			weir.submit(deleted, nil)
		}
		time.Sleep(10 * time.Second)
		start := time.Now()
		id := weir.submit(quick, nil)
		synctest.Wait()
		weir.checkCall(id, storage.StateSucceeded, 1, "")
		if took := time.Since(start); took != 0 {
			t.Errorf("got %v, want no delay", took)
		}
	})
}

// Instances notify each other, so a call does not wait until the store is polled.
func TestCallStartsImmediately(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 2, func(s *function.Spec) { s.AsyncConcurrency = 1 })
		weirs := []*instance{env.start(0, nil), env.start(1, nil)}
		for i := range 20 {
			time.Sleep(time.Duration(i) * 377 * time.Millisecond)
			id := weirs[i%2].submit(fn, nil)
			synctest.Wait()
			if got := weirs[0].getCall(id).State; got != storage.StateSucceeded {
				t.Errorf("call %d: got %s, want succeeded immediately", i, got)
			}
		}
	})
}

func TestLongCallIsNotDeliveredTwice(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 1, nil)
		f.respond = respondAfter(10 * time.Minute)
		weir, other := env.start(0, nil), env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(2 * time.Second)
		for _, weir := range []*instance{weir, other} {
			if got := weir.getCall(id).State; got != storage.StateRunning {
				t.Errorf("got %s, want running", got)
			}
		}
		time.Sleep(10 * time.Minute)
		weir.checkCall(id, storage.StateSucceeded, 1, "")
		if n := len(env.runs(fn)); n != 1 {
			t.Errorf("got %d runs, want 1", n)
		}
	})
}

func TestBacklog(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, nil).respond = respondAfter(10 * time.Second)
		weir := env.start(0, nil)
		other := env.start(0, func(c *queue.Config) { c.Share = func() (int, int) { return 1, 2 } })
		other.stop() // it only submits
		time.Sleep(5500 * time.Millisecond)
		for range 10 {
			weir.submit(fn, nil)
		}
		if got := weir.Backlog(fn).Ready; got < 6 || got > 10 {
			t.Errorf("after Submit: got %d ready calls, want 6 to 10", got)
		}
		time.Sleep(time.Millisecond)
		if got := weir.Backlog(fn).Ready; got != 6 {
			t.Errorf("two calls running, two waiting in the gateway: got %d ready calls, want 6", got)
		}
		for range 5 {
			other.submit(fn, nil)
		}
		time.Sleep(1100 * time.Millisecond)
		if got := weir.Backlog(fn).Ready; got != 11 {
			t.Errorf("got %d ready calls, want 11", got)
		}
		// Two calls end at once at 15.5 s, so the worker may fetch one too many. It requeues that at 16.5 s, and
		// counts it again with the poll at 17 s.
		time.Sleep(10500 * time.Millisecond)
		if got := weir.Backlog(fn).Ready; got != 9 {
			t.Errorf("got %d ready calls, want 9", got)
		}
		if got := weir.Backlog(function.Ref{Name: "other", Namespace: "ns"}).Ready; got != 0 {
			t.Errorf("function without calls: got %d ready calls, want 0", got)
		}
		env.waitFor("all have ended", 2*time.Minute, func() bool { return env.memory.Items() == 0 })
		if got := weir.Backlog(fn).Ready; got != 0 {
			t.Errorf("after the last call: got %d ready calls, want 0", got)
		}
	})
}

func TestDrain(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, nil).respond = respondAfter(5 * time.Second)
		weir := env.start(0, nil)
		var ids []storage.ID
		for range 6 {
			ids = append(ids, weir.submit(fn, nil))
		}
		time.Sleep(time.Second)
		start := time.Now()
		if err := weir.Drain(context.Background()); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took > 4050*time.Millisecond {
			t.Errorf("got %v for Drain, want 4s", took)
		}
		if got := len(env.runs(fn)); got != 2 || env.memory.Items() != 4 {
			t.Errorf("got %d runs, %d queued calls, want 2, 4", got, env.memory.Items())
		}
		weir.stop()
		next := env.start(0, nil)
		time.Sleep(10100 * time.Millisecond)
		for _, id := range ids {
			next.checkCall(id, storage.StateSucceeded, 1, "")
		}
		if n := len(env.runs(fn)); n != 6 {
			t.Errorf("got %d runs, want 6", n)
		}
	})
}

func TestDrainWithoutCallsIgnoresItsContext(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, nil)
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(time.Minute)
		weir.checkCall(id, storage.StateSucceeded, 1, "")
		canceled, cancel := context.WithCancel(context.Background())
		cancel()
		if err := weir.Drain(canceled); err != nil {
			t.Error(err)
		}
	})
}

// An interrupted call is no attempt, and runs again immediately.
func TestDrainInterruptsCallsAtItsDeadline(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, nil).respond = respondAfter(time.Minute)
		weir := env.start(0, nil)
		ids := []storage.ID{weir.submit(fn, nil), weir.submit(fn, nil)}
		time.Sleep(5 * time.Second)
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if err := weir.Drain(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		weir.stop()
		next := env.start(0, nil)
		synctest.Wait()
		for _, id := range ids {
			if call := next.getCall(id); call.State != storage.StateRunning || call.Attempts != 0 {
				t.Errorf("got %s after %d attempts, want running after 0", call.State, call.Attempts)
			}
		}
		synctest.Sleep(time.Minute)
		for _, id := range ids {
			next.checkCall(id, storage.StateSucceeded, 1, "")
		}
	})
}

func TestPodGetsTheRequestOfTheClient(t *testing.T) {
	lower := strings.ToLower("X-As-Sent")
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		f := env.putFunction(fn, 1, nil)
		got := make(chan *http.Request, 1)
		f.respond = func(r *http.Request) queue.Response {
			got <- r
			return queue.Response{Status: 201, Header: http.Header{"Content-Type": {"text/x"}}, Body: []byte("hello")}
		}
		weir := env.start(0, nil)
		accepted := time.Now()
		id := weir.submit(fn, func(m *storage.Message) {
			m.Method, m.Path, m.Host, m.Body = "PURGE", "/a%2Fb//?x=1;2", "example.org:81", []byte("body\x00")
			m.Header = http.Header{"X-B": {"2", "1"}, "Traceparent": {"00-1"}, lower: {"kept"}, "X-Retry": {"9"}, "X-Call-Id": {"forged"}}
			m.CallID = "trace-7"
		})
		r := <-got
		body := make([]byte, 16)
		n, _ := r.Body.Read(body)
		if r.Method != "PURGE" || r.RequestURI != "/a%2Fb//?x=1;2" || r.Host != "example.org:81" || string(body[:n]) != "body\x00" || r.ContentLength != 5 {
			t.Errorf("got request %s %s to %s with body %q (%d bytes)", r.Method, r.RequestURI, r.Host, body[:n], r.ContentLength)
		}
		for name, want := range map[string]string{"X-Call-Id": "trace-7", "X-Retry": "0", "Traceparent": "00-1", "X-B": "2"} {
			if got := r.Header.Get(name); got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
		if r.Header[lower] == nil || len(r.Header["X-B"]) != 2 {
			t.Errorf("got header %v", r.Header)
		}
		if got := r.Header.Get("X-Start-Time"); got != "946684800000000000" {
			t.Errorf("X-Start-Time: got %s", got)
		}
		synctest.Wait()
		call := weir.checkCall(id, storage.StateSucceeded, 1, "")
		if call.CallID != "trace-7" || call.Code != 201 || call.ID != id.String() || call.Function != "fn.ns" || !call.Accepted.Equal(accepted) ||
			call.Result == nil || string(call.Result.Body) != "hello" || call.Result.ContentType != "text/x" || call.Result.Size != 5 {
			t.Errorf("got call %+v with result %+v", call, call.Result)
		}
		time.Sleep(queue.DefaultResultTTL)
		if _, err := weir.LookUpCall(context.Background(), id); !errors.Is(err, storage.ErrNotFound) {
			t.Errorf("after ResultKeep: got %v, want ErrNotFound", err)
		}
	})
}

func TestResultThatIsTooLargeIsAbsent(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: 200, Body: []byte("0123456789")}
		}
		weir := env.start(0, func(c *queue.Config) { c.ResultSize = 4 })
		id := weir.submit(fn, nil)
		synctest.Wait()
		if r := weir.checkCall(id, storage.StateSucceeded, 1, "").Result; len(r.Body) > 0 || r.Size != 10 || !r.Cut {
			t.Errorf("got result %+v, want none of 10 bytes, marked as cut", r)
		}
	})
}

func TestSlowStoreKeepsPodsBusy(t *testing.T) {
	for name, instances := range map[string]int{"alone": 1, "reading records": 2} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.instances = instances
				env.setLatency(30 * time.Millisecond)
				env.putFunction(fn, 50, nil).respond = respondAfter(2 * time.Millisecond)
				weir := env.start(0, nil)
				for range 2000 {
					go weir.submit(fn, nil)
				}
				time.Sleep(50 * time.Millisecond)
				env.waitFor("all have ended", 2*time.Second, func() bool { return env.memory.Items() == 0 })
			})
		})
	}
}
