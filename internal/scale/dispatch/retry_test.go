package dispatch

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/fleettest"
)

// retry ends the attempt of r, and returns the result of WaitForOtherPod once r runs or waits.
func (r *testRequest) retry(t *testing.T) <-chan bool {
	r.release(ResultHandled)
	result := make(chan bool, 1)
	go func() { result <- r.d.WaitForOtherPod(t.Context(), &r.Waiter) }()
	synctest.Wait()
	return result
}

func TestRetryKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 2, 2), fleettest.WatchdogStatus(1, 0)))
		broken, other := acquireNow(t, d), acquireNow(t, d)
		result := broken.retry(t)
		first, second := arrive(t, d, "GET"), arrive(t, d, "GET")
		if first.Pod() != broken.Pod() {
			t.Fatal("the retry keeps a later request from the pod that the retry avoids")
		}
		wantLoad(t, d, 2, 2)
		time.Sleep(time.Second)
		other.release(ResultHandled)
		if !<-result || broken.Pod() != other.Pod() || second.HasSlot() {
			t.Fatal("a later request has got the slot")
		}
		if waits := maps.Collect(broken.WaitTimesByCause); waits[contract.WaitCauseSlot] != time.Second {
			t.Errorf("waits: %v", waits)
		}
	})
}

func TestRetryEnds(t *testing.T) {
	for pods, want := range map[int]time.Duration{1: 0, 2: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			reg, f, _ := newRegistry(t, func(c *Config) { c.HoldTime = time.Minute })
			d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", pods, pods), fleettest.WatchdogStatus(1, 5)))
			broken, start := acquireNow(t, d), time.Now()
			for range pods - 1 {
				acquireNow(t, d)
			}
			if <-broken.retry(t) || time.Since(start) != want {
				t.Errorf("%d pods: the wait took %s, has a slot: %t", pods, time.Since(start), broken.HasSlot())
			}
			wantLoad(t, d, pods-1, 0)
		})
	}
}
