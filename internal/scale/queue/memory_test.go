package queue_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// withLittleMemory leaves about 10 MiB for calls.
func withLittleMemory(cfg *queue.Config) {
	cfg.Memory = memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 40 << 20, Free: 40 << 20} }})
}

func TestCallsThatDoNotFitStayInTheStore(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1000, nil).respond = respondAfter(time.Minute)
		weir := env.start(0, withLittleMemory)
		var last storage.ID
		for range 100 {
			last = weir.submit(fn, func(m *storage.Message) { m.Body = make([]byte, 200<<10) })
		}
		time.Sleep(5 * time.Second)
		if p, b := weir.Progress(fn), weir.Backlog(fn); p.Hold != queue.HoldMemory || p.Running < 15 || p.Running > 30 || b.Held != b.Ready {
			t.Errorf("got %+v, and for the autoscaler %+v", p, b)
		}
		time.Sleep(10 * time.Minute)
		weir.checkCall(last, storage.StateSucceeded, 1, "")
	})
}

func TestWaitForMemoryUsesNoAttempt(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1000, nil).respond = func(r *http.Request) queue.Response {
			time.Sleep(time.Second)
			queue.ReserveResponse(r.Context(), 1<<20, 1<<20)
			response := respondAfter(40 * time.Second)(r)
			response.Body = make([]byte, 1<<20)
			return response
		}
		weir := env.start(0, func(cfg *queue.Config) { withLittleMemory(cfg); cfg.MaxRun = time.Minute })
		var ids []storage.ID
		for range 20 {
			ids = append(ids, weir.submit(fn, nil))
		}
		time.Sleep(10 * time.Minute)
		for _, id := range ids {
			weir.checkCall(id, storage.StateSucceeded, 1, "")
		}
		if n := len(env.runs(fn)); n <= len(ids) || n >= 2*len(ids) {
			t.Errorf("got %d starts, want a second one for some calls, and no third", n)
		}
	})
}

func TestStoreThatHoldsResultsIsNoLackOfMemory(t *testing.T) {
	for hold, storeError := range map[queue.Hold]error{queue.HoldFullStore: storage.ErrFull, queue.HoldSlowStore: storage.ErrUnavailable} {
		runWithStuckResults(t, storeError, 40, func(p queue.Progress) {
			if p.Hold != hold {
				t.Errorf("got %+v, want the hold %q", p, hold)
			}
		})
	}
}

func TestFewResultsThatAwaitSpaceStopNoCalls(t *testing.T) {
	runWithStuckResults(t, storage.ErrFull, 9, func(p queue.Progress) {
		if p.Hold != queue.NoHold {
			t.Errorf("got %+v", p)
		}
	})
}

// runWithStuckResults runs calls whose callbacks can be neither stored nor sent. Five of them can be written at once.
func runWithStuckResults(t *testing.T, storeError error, calls int, check func(queue.Progress)) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.failBefore = func(method string, lane storage.Lane) error {
			if method == "Put" && lane == storage.CallbackLane {
				return storeError
			}
			return nil
		}
		env.putFunction(fn, 1, nil).respond = func(r *http.Request) queue.Response {
			response := respondAfter(time.Second)(r)
			response.Body = make([]byte, 40<<10)
			return response
		}
		weir := env.start(0, withLittleMemory)
		weir.SetCallbackTransport(&fakeReceivers{
			respond: func(*http.Request, int) (*http.Response, error) { return response(503) }, running: map[string]int{}, maxRunning: map[string]int{},
		})
		for range calls {
			weir.submit(fn, func(m *storage.Message) { m.Callback = hook })
			time.Sleep(2 * time.Second)
		}
		time.Sleep(5 * time.Second)
		check(weir.Progress(fn))
	})
}
