package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
)

// sendBurst sends n requests, one after the other. They keep their slots.
func sendBurst(t *testing.T, d *Dispatcher, n int) (all []*testRequest) {
	for range n {
		r := &testRequest{d: d}
		all = append(all, r)
		go func() { _ = r.acquire(t.Context()) }()
		synctest.Wait()
	}
	return all
}

func wantPlaces(t *testing.T, d *Dispatcher, inPods, inGateway int) {
	t.Helper()
	synctest.Wait()
	if load := d.Load(); load.Running != inPods || load.Waiting != inGateway {
		t.Fatalf("%d requests are in pods and %d in the gateway, want %d and %d", load.Running, load.Waiting, inPods, inGateway)
	}
}

func TestPodQueuesAreUsedWhenNoPodCanCome(t *testing.T) {
	for name, c := range map[string]struct {
		change           func(*function.Function)
		gateways, inPods int
	}{
		"below the maximum":  {func(*function.Function) {}, 1, 2},
		"two gateways":       {func(*function.Function) {}, 2, 2},
		"at the maximum":     {func(fn *function.Function) { fn.Spec.Max = 1 }, 1, 10},
		"outside of weir":    {func(fn *function.Function) { fn.Fixed = true }, 1, 10},
		"scaled by hand":     {func(fn *function.Function) { fn.Spec.Max, fn.Replicas = 1, 2 }, 1, 2},
		"another autoscaler": {func(fn *function.Function) { fn.ExternallyScaled = true }, 1, 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg, f, _ := newRegistry(t, func(cfg *Config) { cfg.Share = func() (int, int) { return 0, c.gateways } })
				fn := fleettest.NewFunction("a", 1, 1)
				c.change(fn)
				d := reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 8)))
				sendBurst(t, d, 12)
				wantPlaces(t, d, c.inPods, 12-c.inPods)
			})
		})
	}
}

func TestNewPodsGetWaitingRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		fn, status := fleettest.NewFunction("a", 3, 3), fleettest.WatchdogStatus(1, 20)
		fn.Spec.Max = 3
		f.Put(fn)
		e := f.Get(fn.Ref)
		d := reg.DispatcherFor(e)
		sendBurst(t, d, 9)
		for i, inPods := range []int{1, 2, 9} {
			e.Pods()[i].SetStatus(status)
			wantPlaces(t, d, inPods, 9-inPods)
		}
		for name, pod := range d.demand(time.Now()).Pods {
			if pod.Running != 3 {
				t.Errorf("%s has %d of 9 requests", name, pod.Running)
			}
		}
	})
}

func TestPodQueueTakesRequestsAtTheHoldTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, func(c *Config) { c.HoldTime = time.Second })
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 3)))
		all := sendBurst(t, d, 5)
		wantPlaces(t, d, 1, 4)
		time.Sleep(time.Second)
		wantPlaces(t, d, 4, 0)
		if !d.WantsPodToRejectForRequeue(&all[0].Waiter) || d.WantsPodToRejectForRequeue(&all[1].Waiter) {
			t.Error("only a request that can still wait in the gateway should be handed back")
		}
		all[1].release(ResultRejected)
		if err := d.Wait(t.Context(), &all[1].Waiter); errorReason(err) != string(ReasonNoFreeSlot) {
			t.Errorf("after the pod's queue_timeout: %v", err)
		}
	})
}

func TestPodQueueTakesRequestsBeyondHoldRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, func(c *Config) { c.HoldRequests = 2 })
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 3)))
		all := sendBurst(t, d, 7)
		wantPlaces(t, d, 4, 2)
		for i, r := range all {
			if r.HasSlot() != (i < 4) {
				t.Errorf("request %d is in the pod: %t", i, r.HasSlot())
			}
		}
	})
}

func TestQueueTimeGrowsWithTheAge(t *testing.T) {
	for _, c := range []struct{ hold, age, want time.Duration }{
		{time.Minute, 0, minPodQueueTime},
		{time.Minute, 2 * time.Second, time.Second},
		{time.Minute, maxRequeueAge, 0},
		{2 * time.Second, time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := Waiter{hold: c.hold, arrived: time.Now().Add(-c.age)}
			if got := w.MaxPodQueueTime(); got != c.want {
				t.Errorf("%+v: got %s", c, got)
			}
		})
	}
}

func TestHandedBackRequestReachesTheIdlePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 8, 8), fleettest.WatchdogStatus(1, 3))
		r := acquireNow(t, reg.DispatcherFor(e))
		for range 7 {
			time.Sleep(r.MaxPodQueueTime())
			r.release(ResultAtLimit)
			if err := r.d.Wait(t.Context(), &r.Waiter); err != nil {
				t.Fatal(err)
			}
		}
		if r.Pod() != e.Pods()[7] {
			t.Errorf("the request is at %s again", r.Pod().Info().Name)
		}
	})
}
