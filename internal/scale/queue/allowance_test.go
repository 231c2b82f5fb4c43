package queue_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestTimeoutsLowerTheCallsOnlyWhileThatHelps(t *testing.T) {
	const records, timeout = 500, 10 * time.Second
	oneWorker := func(until time.Duration) func(time.Duration, bool) time.Duration {
		var freeAt time.Duration
		return func(now time.Duration, _ bool) time.Duration {
			if now >= until {
				return time.Second
			}
			freeAt = max(freeAt, now) + time.Second // also for a call that times out
			return freeAt - now
		}
	}
	for name, row := range map[string]struct {
		needs             func(now time.Duration, isBad bool) time.Duration
		succeeded, starts int
		within            time.Duration
	}{
		"one worker":           {oneWorker(time.Hour), records, 600, 620 * time.Second},
		"one worker, at first": {oneWorker(time.Minute), records, 600, 100 * time.Second},
		"a few hang": {func(_ time.Duration, isBad bool) time.Duration {
			return map[bool]time.Duration{true: time.Hour, false: 2 * time.Second}[isBad]
		}, records - 10, records + 90, 150 * time.Second},
		"all hang": {func(time.Duration, bool) time.Duration { return time.Hour }, 0, 10 * records, 1130 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				var mu sync.Mutex
				began, succeeded := time.Now(), 0
				env.putFunction(fn, 50, func(s *function.Spec) { s.Retry.Codes, s.Retry.Attempts = []int{504}, 10 }).respond = func(r *http.Request) queue.Response {
					mu.Lock()
					needs := row.needs(time.Since(began), r.Header.Get("Bad") != "")
					if needs < timeout {
						succeeded++
					}
					mu.Unlock()
					respondAfter(min(needs, timeout))(r)
					if needs >= timeout {
						return queue.Response{Status: 504, Header: http.Header{contract.HeaderTimeoutExceeded: {"exec_timeout"}}}
					}
					return queue.Response{Status: 200}
				}
				weir := env.start(0, nil)
				for i := range records {
					weir.submit(fn, func(m *storage.Message) {
						if i < 10 {
							m.Header.Set("Bad", "yes")
						}
					})
				}
				time.Sleep(row.within)
				mu.Lock()
				defer mu.Unlock()
				if left, starts := env.memory.Items(), len(env.runs(fn)); left > 0 || succeeded != row.succeeded || starts > row.starts {
					env.t.Errorf("%d have succeeded after %d starts, and %d are left", succeeded, starts, left)
				}
			})
		})
	}
}

func TestConcurrencyHoldsTheBacklogOfAllInstances(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 50, func(s *function.Spec) { s.AsyncConcurrency = 10 }).respond = respondAfter(time.Hour)
		weir := env.start(0, nil)
		env.start(1, nil)
		for range 30 {
			weir.submit(fn, nil)
		}
		time.Sleep(5 * time.Second)
		if b, p := weir.Backlog(fn), weir.Progress(fn); b.Ready != 20 || b.Held != 20 || !strings.Contains(p.HeldBack, "10 at once by weir/async-concurrency") {
			env.t.Errorf("got %+v and %+v", b, p)
		}
	})
}
