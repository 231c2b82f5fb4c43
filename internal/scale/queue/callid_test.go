package queue_test

import (
	"errors"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestCancelByCallID(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondAfter(time.Hour)
		weir, other := env.start(0, nil), env.start(0, nil)
		withCallID := func(m *storage.Message) { m.CallID = "order-17" }
		running := weir.submit(fn, withCallID)
		time.Sleep(2 * time.Second)
		queued, kept, generated := weir.submit(fn, withCallID), weir.submit(fn, nil), weir.submit(fn, nil)
		cancel := func(callID string, want error, ids ...storage.ID) {
			t.Helper()
			if _, err := other.CancelByCallID(ctx, callID); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", callID, err, want)
			}
			for _, id := range ids {
				if call := other.getCall(id); call.Reason != "cancelled" {
					t.Errorf("%s: got %+v", callID, call)
				}
			}
		}
		cancel("order-18", storage.ErrNotFound)
		cancel(generated.CallID(), nil, generated)
		cancel("order-17", nil, running, queued)
		cancel("order-17", storage.ErrEnded)
		later := weir.submit(fn, withCallID)
		cancel("order-17", nil, later)
		time.Sleep(11 * time.Minute) // the index is built again
		cancel("order-17", storage.ErrEnded)
		if call := weir.getCall(kept); call.State.Ended() {
			t.Errorf("another call has ended: %+v", call)
		}
	})
}

func TestSearchesReadEachCallOnce(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, nil)
		var ids []storage.ID
		for range 100 {
			ids = append(ids, weir.submit(fn, nil))
		}
		reads := 0
		env.mu.Lock()
		env.failAfter = func(method string, lane storage.Lane) error {
			if method == "Oldest" && lane == "" {
				reads++
			}
			return nil
		}
		env.mu.Unlock()
		for _, id := range ids {
			if _, err := weir.CancelByCallID(ctx, id.CallID()); err != nil {
				t.Fatal(err)
			}
		}
		if reads != len(ids) {
			t.Errorf("%d reads for %d calls", reads, len(ids))
		}
	})
}
