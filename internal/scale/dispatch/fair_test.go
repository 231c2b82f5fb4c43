package dispatch

import (
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/test/support/fleettest"
)

func TestFairQueueAppliesToQueuedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, func(c *Config) { c.HoldRequests = 4 })
		status := fleettest.WatchdogStatus(1, 0)
		e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), status)
		d := reg.DispatcherFor(e)
		var batch []*testRequest
		for range 5 {
			batch = append(batch, arrive(t, d, "batch"))
		}
		if err := d.Admit(&Waiter{Request: withMethod("person")}, true); errorReason(err) != string(ReasonTooManyWaiting) {
			t.Fatalf("without fair_queue: %v", err)
		}
		status.FairQueue = "address"
		e.Pods()[0].SetStatus(status)
		synctest.Wait()
		person := arrive(t, d, "person")
		if errorReason(batch[4].err) != string(ReasonTooManyWaiting) {
			t.Fatalf("the newest request of the batch: %v", batch[4].err)
		}
		for i, r := range []*testRequest{batch[0], batch[1], person, batch[2], batch[3]} {
			if !r.HasSlot() {
				t.Fatalf("request %d has no slot", i)
			}
			r.release(ResultHandled)
			synctest.Wait()
		}
		checkIdle(t, d)
	})
}
