package queue_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func oneStartIn(interval time.Duration) func(*function.Spec) {
	return func(s *function.Spec) {
		s.AsyncRate = function.Rate{PerSecond: 1 / interval.Seconds(), Text: "the label"}
	}
}

func (weir *instance) submitCalls(n int) (ids []storage.ID) {
	for range n {
		ids = append(ids, weir.submit(fn, nil))
	}
	return ids
}

// checkSpacing fails unless there are n runs, none is early, and together they use the rate.
func checkSpacing(t *testing.T, runs []run, n int, interval time.Duration) {
	t.Helper()
	if len(runs) != n {
		t.Fatalf("got %d attempts, want %d", len(runs), n)
	}
	slack := max(interval/20, 5*time.Millisecond) + time.Microsecond
	for i, first := range runs {
		for later, r := range runs[i:] {
			if gap := r.start.Sub(first.start); gap < time.Duration(later)*interval-slack {
				t.Fatalf("attempt %d starts only %v after attempt %d", i+later, gap, i)
			}
		}
	}
	if took, want := runs[n-1].start.Sub(runs[0].start), time.Duration(n)*interval; took > want+want/20 {
		t.Errorf("the attempts took %v, want %v", took, want)
	}
}

//test:slow
func TestRateSpacesStarts(t *testing.T) {
	for _, c := range []struct {
		interval, latency time.Duration
		calls, instances  int
	}{
		{time.Millisecond, time.Millisecond, 1000, 1},
		{time.Millisecond, time.Millisecond, 1000, 2},
		{100 * time.Millisecond, 20 * time.Millisecond, 50, 1},
		{100 * time.Millisecond, 4 * time.Millisecond, 50, 2},
		{time.Hour, 0, 3, 2},
	} {
		t.Run(fmt.Sprint(c.interval, c.instances), func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.instances = c.instances
				for rank := range c.instances {
					env.start(rank, nil)
				}
				env.started[0].submitCalls(c.calls)
				env.setLatency(c.latency)
				env.putFunction(fn, 100, oneStartIn(c.interval))
				time.Sleep(time.Duration(c.calls)*c.interval + 5*time.Second)
				checkSpacing(env.t, env.runs(fn), c.calls, c.interval)
			})
		})
	}
}

func TestRateCountsRetriesAndSavesNothingUpInAColdStart(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 0, oneStartIn(time.Second)).respond = respondWith(200, 500, 200, 500, 200)
		env.start(0, nil).submitCalls(20)
		time.Sleep(10500 * time.Millisecond)
		env.pods.update(fn, func(f *fakeFunction) { f.limit, f.startedPods = 10, 1 })
		time.Sleep(time.Minute)
		checkSpacing(env.t, env.runs(fn), 22, time.Second)
	})
}

func TestRateSavesNothingUpWhileSlotsAreFull(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		free := time.Now().Add(time.Minute)
		env.putFunction(fn, 8, oneStartIn(time.Second)).respond = func(r *http.Request) queue.Response { return respondAfter(time.Until(free))(r) }
		weir := env.start(0, nil)
		weir.submitCalls(20)
		time.Sleep(30 * time.Second)
		if p := weir.Progress(fn); p.Hold != queue.HoldSlots {
			t.Errorf("the slots are full, but: %+v", p)
		}
		time.Sleep(time.Minute)
		checkSpacing(env.t, env.runs(fn)[8:], 12, time.Second)
	})
}

func TestRateUsesAllOfAsyncConcurrency(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 30, func(s *function.Spec) { s.AsyncRate.PerSecond, s.AsyncConcurrency = 1, 4 }).respond = respondAfter(time.Hour)
		env.start(0, nil)
		env.start(1, nil).submitCalls(10)
		time.Sleep(time.Minute)
		checkSpacing(env.t, env.runs(fn), 4, time.Second)
	})
}

func TestSlowRateIsVisibleAndDelaysOnlyStarts(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 4, oneStartIn(time.Hour))
		env.start(0, nil)
		weir := env.start(1, nil)
		weir.submit(fn, nil)
		time.Sleep(time.Minute) // an empty queue must not forget the last start
		ids := weir.submitCalls(3)
		time.Sleep(time.Minute)
		for _, weir := range env.started {
			if p := weir.Progress(fn); p.Queued != 3 || p.HeldToRate != "the label" || p.SecondsLeft != 3*3600 || weir.Backlog(fn).Ready != 3 {
				env.t.Fatalf("got %+v and a backlog of %d", p, weir.Backlog(fn).Ready)
			}
		}
		if _, err := weir.Cancel(env.t.Context(), ids[0]); err != nil {
			env.t.Fatal(err)
		}
		time.Sleep(time.Hour)
		checkSpacing(env.t, env.runs(fn), 2, time.Hour)
		for _, weir := range env.started {
			start := time.Now()
			if err := weir.Drain(env.t.Context()); err != nil || time.Since(start) > time.Second {
				t.Errorf("Drain: %v after %v", err, time.Since(start))
			}
		}
		weir.checkCall(ids[2], storage.StateQueued, 0, "")
	})
}

func TestChangedRateAppliesAtOnce(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.start(0, nil).submitCalls(100)
		for i, step := range []struct {
			change func(*function.Spec)
			total  int
		}{{oneStartIn(time.Hour), 1}, {oneStartIn(time.Second), 11}, {oneStartIn(time.Hour), 11}, {nil, 100}} {
			env.putFunction(fn, 4, step.change)
			time.Sleep(10500 * time.Millisecond)
			if got := len(env.runs(fn)); got != step.total {
				env.t.Fatalf("step %d: got %d attempts, want %d", i, got, step.total)
			}
		}
	})
}
