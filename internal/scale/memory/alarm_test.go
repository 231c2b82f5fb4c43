package memory

import (
	"context"
	"testing"
	"testing/synctest"
)

// A response that pauses after a shortage has ended must not be cut for it.
func TestAlarmReachesOnlyThoseWhoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget(512*mib, 0)
		watch := func() (called context.Context, stop func() bool) {
			called, call := context.WithCancel(t.Context())
			return called, b.AfterNearlyFull(call)
		}
		waiting, _ := watch()
		stopped, stop := watch()
		stop()
		b.nearlyFull.raise()
		later, _ := watch()
		synctest.Wait()
		if waiting.Err() == nil || stopped.Err() != nil || later.Err() != nil {
			t.Errorf("waiting: %v, stopped: %v, later: %v", waiting.Err(), stopped.Err(), later.Err())
		}
		b.nearlyFull.raise()
		synctest.Wait()
		if later.Err() == nil {
			t.Error("the second alarm has not arrived")
		}
	})
}
