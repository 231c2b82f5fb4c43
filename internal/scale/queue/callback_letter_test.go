package queue_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestFailedCallbacksWaitForRoomAmongTheDeadLetters(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		const calls = 180 // they take less than half of the store
		env.putStage(firstStage, 0, 200, 4000)
		env.fleet.MarkSynced()
		weir := env.start(0, func(c *queue.Config) { c.Callbacks.Retry.Attempts = 1 })
		weir.SetCallbackTransport(&oneReceiverUp{})
		ids := weir.submitUntilFull(firstStage, calls, 0, "http://down.example/")
		time.Sleep(time.Minute)
		parked := 0
		for _, id := range ids {
			if call := weir.checkCall(id, storage.StateSucceeded, 1, ""); strings.Contains(call.Callback.Reason, "dead letters are full") {
				parked++
			}
		}
		letters := 0
		for range 6 {
			n, _ := weir.DeleteDeadLetters(env.t.Context(), firstStage, 10_000)
			letters += n
			time.Sleep(time.Minute)
		}
		env.checkRuns(firstStage, calls)
		if parked == 0 || letters != calls {
			t.Errorf("%d callbacks have waited, and %d of %d became dead letters", parked, letters, calls)
		}
	})
}

// slowReceiver needs a second for each callback to up.example.
type slowReceiver struct{ oneReceiverUp }

func (n *slowReceiver) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host == "up.example" {
		time.Sleep(time.Second)
	}
	return n.oneReceiverUp.RoundTrip(r)
}

func TestCallbacksBehindFullDeadLettersHoldUpNoOthers(t *testing.T) {
	fewItems := smallStore
	fewItems.MaxBytes, fewItems.MaxLane = 1<<30, 50
	for name, store := range map[string]queuetest.Config{"bytes": smallStore, "items": fewItems} {
		t.Run(name, func(t *testing.T) {
			runTest(t, store, func(env *testEnv) {
				env.putStage(firstStage, 0, 200, 40_000)
				env.putStage(secondStage, 100*time.Millisecond, 200, 20_000)
				env.fleet.MarkSynced()
				weir, received := env.start(0, func(c *queue.Config) { c.Callbacks.Retry.Attempts = 1 }), &slowReceiver{}
				weir.SetCallbackTransport(received)
				var failed []storage.ID
				for range 80 {
					failed = append(failed, weir.submitUntilFull(firstStage, 1, 0, "http://down.example/")...)
					time.Sleep(100 * time.Millisecond)
				}
				weir.submitUntilFull(secondStage, 16, 0, "http://up.example/")
				env.waitFor("the other callbacks have arrived", 5*time.Second, func() bool { return received.Load() == 16 })

				call := weir.checkCall(failed[len(failed)-1], storage.StateSucceeded, 1, "")
				if c := call.Callback; c == nil || c.State != storage.StateFailed || c.DeadLetter != "" || !strings.Contains(c.Reason, "not kept") || len(call.Result.Body) != 40_000 {
					env.t.Errorf("got %+v, want a callback that is not kept, and the result", c)
				}
			})
		})
	}
}
