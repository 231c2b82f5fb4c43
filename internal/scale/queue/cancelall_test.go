package queue_test

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// cancelAll cancels all pages, and returns the number of calls.
func (weir *instance) cancelAll(through uint64) (total int) {
	weir.env.t.Helper()
	for after := uint64(0); ; {
		page, err := weir.CancelAll(ctx, fn, after, through)
		if err != nil {
			weir.env.t.Fatal(err)
		}
		total, after = total+page.Canceled, page.Next
		if after == 0 {
			return total
		}
	}
}

// Slots become free long before the last call is reached, but no canceled call gets one.
func TestCancelAllStopsAllInstances(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 4, nil).respond = respondAfter(time.Hour)
		other := function.Ref{Name: "other", Namespace: "ns"}
		env.putFunction(other, 0, nil)
		a, b := env.start(0, nil), env.start(1, nil)
		spared := a.submit(other, nil)
		var ids []storage.ID
		for range 3000 {
			ids = append(ids, a.submit(fn, nil))
		}
		time.Sleep(5 * time.Second)
		extent, err := b.BacklogSnapshot(ctx, fn)
		if err != nil || extent.Calls != len(ids) {
			t.Fatal(extent, err)
		}
		later := a.submit(fn, nil)
		env.setLatency(20 * time.Millisecond)
		if n := b.cancelAll(extent.LastCall); n != len(ids) {
			t.Errorf("%d calls canceled", n)
		}
		env.setLatency(0)
		time.Sleep(time.Minute)
		for _, id := range ids {
			if call := a.getCall(id); call.State != storage.StateFailed || call.Reason != "cancelled" {
				t.Fatalf("%+v", call)
			}
		}
		a.checkCall(later, storage.StateRunning, 0, "")
		a.checkCall(spared, storage.StateQueued, 0, "")
		// Each of the four slots that one instance frees may go to a call of the other, before that gets the notification.
		if runs, items := len(env.runs(fn)), env.memory.Items(); runs < 5 || runs > 5+4 || items != 2 {
			t.Errorf("%d calls have started, and %d are left", runs, items)
		}
	})
}

func TestCancelAllKeepsAttemptsAndSurvivesAnError(t *testing.T) {
	for _, method := range []string{"Oldest", "Save", "Remove"} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.MinWait, s.Retry.MaxWait = time.Hour, time.Hour }).respond = respondWith(500)
			weir := env.start(0, nil)
			id := weir.submit(fn, nil)
			time.Sleep(5 * time.Second)
			env.failStore(method, "", 1)
			if _, err := weir.CancelAll(ctx, fn, 0, id.Seq); err == nil {
				t.Errorf("%s has failed without an error", method)
			}
			if n := weir.cancelAll(id.Seq); n != 1 || env.memory.Items() != 0 {
				t.Errorf("after %s has failed: %d canceled, %d left", method, n, env.memory.Items())
			}
			weir.checkCall(id, storage.StateFailed, 1, "cancelled")
		})
	}
}

func TestCancelAllLeavesCallsOfANewerVersion(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, nil)
		weir.submit(fn, nil)
		if _, _, err := weir.store.Put(ctx, storage.LaneOf(fn), []byte{storage.FormatVersion + 1}, ""); err != nil {
			t.Fatal(err)
		}
		for range 2000 {
			weir.submit(fn, nil)
		}
		page, err := weir.CancelAll(ctx, fn, 0, 1<<40)
		if err != nil || page != (queue.CanceledPage{Canceled: 2001, Unreadable: 1}) || env.memory.Items() != 1 {
			t.Errorf("%+v, %v, and %d items are left", page, err, env.memory.Items())
		}
	})
}
