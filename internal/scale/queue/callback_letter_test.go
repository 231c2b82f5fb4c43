package queue_test

import (
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestFailedCallbacksWaitForRoomAmongTheDeadLetters(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		const calls = 400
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
