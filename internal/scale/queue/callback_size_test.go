package queue_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestCallbackCanBeAsLargeAsAnItem(t *testing.T) {
	const size = 99_000
	runTest(t, queuetest.Config{MaxData: 100_000}, func(env *testEnv) {
		env.putStage(firstStage, 0, 200, size)
		env.putStage(secondStage, 0, 200, 0)
		env.fleet.MarkSynced()
		weir := env.start(0, func(c *queue.Config) {
			c.Callbacks.Own, c.Callbacks.Namespace, c.Callbacks.Retry.Attempts = []string{"weir"}, "fn", 1
		})
		weir.SetCallbackTransport(&oneReceiverUp{})
		up := weir.submitUntilFull(firstStage, 1, 0, "http://up.example/")[0]
		down := weir.submitUntilFull(firstStage, 1, 0, "http://down.example/")[0]
		own := weir.submitUntilFull(firstStage, 1, 0, toSecondStage)[0]
		env.waitUntilEmpty(time.Minute)

		if call := weir.checkCall(up, storage.StateSucceeded, 1, ""); call.Callback.State != storage.StateSucceeded {
			env.t.Errorf("got %+v, want a delivered callback", call.Callback)
		}
		id, _ := storage.ParseID(weir.getCall(down).Callback.DeadLetter)
		if letter, err := weir.DeadLetter(env.t.Context(), id); err != nil || letter.BodySize != size {
			env.t.Errorf("got a dead letter of %d bytes, %v, want the whole callback", letter.BodySize, err)
		}
		if call := weir.getCall(own); !strings.HasPrefix(call.Reason, "size: ") {
			env.t.Errorf("got %+v, want a failure, because the callback is too large for a call", call)
		}
	})
}

func TestCutCallbackIsNotSentAgain(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 100_000}, func(env *testEnv) {
		env.putStage(firstStage, 0, 200, 99_400) // it fits into an item, but not beside the record of a dead letter
		env.fleet.MarkSynced()
		weir := env.start(0, func(c *queue.Config) { c.Callbacks.Retry.Attempts = 1 })
		weir.SetCallbackTransport(&oneReceiverUp{})
		call := weir.submitUntilFull(firstStage, 1, 0, "http://down.example/")[0]
		env.waitUntilEmpty(time.Minute)
		letter, _ := storage.ParseID(weir.getCall(call).Callback.DeadLetter)
		if _, err := weir.ResendDeadLetter(env.t.Context(), letter); !errors.Is(err, queue.ErrUndecodable) || !strings.Contains(err.Error(), "too large") {
			env.t.Errorf("got %v, want ErrUndecodable with the reason", err)
		}
	})
}
