package dispatch

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// TestExactShares: the shares of all gateways add up to a pod's limit, and over
// many pods each gateway gets about the same.
func TestExactShares(t *testing.T) {
	const pods = 400
	for gateways := 1; gateways <= 5; gateways++ {
		for limit := 1; limit <= 7; limit++ {
			total := make([]int, gateways)
			for i := range pods {
				pod := fmt.Sprintf("e3b0c442-98fc-1c14-9afb-%012d", i)
				sum := 0
				for rank := range gateways {
					share := fleet.InstanceQuota(limit, rank, gateways, pod)
					if share < limit/gateways || share > limit/gateways+1 {
						t.Errorf("gateway %d of %d has %d of %d slots", rank, gateways, share, limit)
					}
					total[rank] += share
					sum += share
				}
				if sum != limit {
					t.Fatalf("%d gateways have %d of %d slots", gateways, sum, limit)
				}
			}
			for rank, n := range total {
				if even := pods * limit / gateways; n < even*4/5 || n > even*6/5 {
					t.Errorf("%d gateways, limit %d: gateway %d has %d of %d slots", gateways, limit, rank, n, pods*limit)
				}
			}
		}
	}
}

// TestOwnShares: asynchronous calls of two gateways together use the slots of a pod exactly.
func TestOwnShares(t *testing.T) {
	const pods = 4
	for name, c := range map[string]struct {
		status fleet.PodStatus
		change func(*function.Function)
		slots  int // of each pod
	}{
		"limit":                          {fleettest.WatchdogStatus(5, 0), nil, 5},
		"limit of one":                   {fleettest.WatchdogStatus(1, 0), nil, 1},
		"the pod's queue does not count": {fleettest.WatchdogStatus(5, 100), nil, 5},
		"lacks resources":                {fleettest.NoResourcesStatus, nil, 0},
		"no watchdog":                    {fleettest.NoWatchdogStatus, func(f *function.Function) { f.Spec.Concurrency = 3 }, 3},
		"no watchdog, no limit":          {fleettest.NoWatchdogStatus, nil, function.DefaultRequestTarget},
		"no limit":                       {fleettest.WatchdogStatus(0, 0), func(f *function.Function) { f.Spec.Target = 7.5 }, 8},
		"no limit, CPU target": {fleettest.WatchdogStatus(0, 0), func(f *function.Function) { f.Spec.Type, f.Spec.Target = function.ScaleTypeCPU, 900 },
			function.DefaultRequestTarget},
		"starting": {fleet.PodStatus{Kind: fleet.KindWatchdog, MaxInflight: 5}, nil, 0},
		"stopping": {fleet.PodStatus{State: fleet.PodStopping, Kind: fleet.KindWatchdog, MaxInflight: 5, HasFreeSlot: true}, nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := fleet.New(fleet.Config{})
			fn := fleettest.NewFunction("a", pods, pods)
			if c.change != nil {
				c.change(fn)
			}
			e := fleettest.Put(f, fn, c.status)
			sum := 0
			for rank := range 2 {
				reg, _, _ := newRegistry(t, func(cfg *Config) {
					cfg.Fleet, cfg.Share = f, func() (int, int) { return rank, 2 }
				})
				sum += admitCallsUntilFull(t, reg.DispatcherFor(e))
			}
			if sum != pods*c.slots {
				t.Errorf("%d slots, want %d", sum, pods*c.slots)
			}
		})
	}
}

// TestPlaced: the queue is told when a call gets a slot, and when it waits again.
func TestPlaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		fn := fleettest.NewFunction("a", 2, 2)
		fn.Spec.Max = 2
		e := fleettest.Put(f, fn, fleettest.WatchdogStatus(3, 2))
		d := reg.DispatcherFor(e)
		var placed []bool
		newAsyncRequest := func() *testRequest {
			return &testRequest{d: d, Waiter: Waiter{Kind: KindAsyncCall, OnPlaced: func(yes bool) { placed = append(placed, yes) }}}
		}
		running := []*testRequest{acquireNow(t, d), acquireNow(t, d)}
		for range 4 {
			r := newAsyncRequest()
			if err := r.acquire(t.Context()); err != nil {
				t.Fatal(err)
			}
			running = append(running, r)
		}
		if !slices.Equal(placed, []bool{true, true, true, true}) {
			t.Fatalf("placed: %v", placed)
		}
		running = append(running, acquireNow(t, d)) // waits in a pod
		waiting := newAsyncRequest()
		got := make(chan error, 1)
		go func() { got <- waiting.acquire(t.Context()) }()
		synctest.Wait()
		if d.queues.calls.Len() != 1 || d.queues.clients.Len() != 0 || len(placed) != 5 || placed[4] {
			t.Fatalf("%d calls and %d requests are queued, placed: %v", d.queues.calls.Len(), d.queues.clients.Len(), placed)
		}
		checkQueues(t, d)
		running = append(running, acquireNow(t, d)) // waits in a pod, although a call is queued
		for _, i := range []int{0, 5} {             // one in each pod
			running[i].release(ResultHandled)
		}
		synctest.Wait()
		if d.queues.calls.Len() != 1 {
			t.Error("an asynchronous call waits in a pod")
		}
		for _, i := range []int{1, 2, 3, 4, 6, 7} {
			running[i].release(ResultHandled)
		}
		if err := <-got; err != nil || len(placed) != 6 || !placed[5] {
			t.Errorf("%v, placed: %v", err, placed)
		}
		waiting.release(ResultHandled)
		f.Delete(e.Function().Ref)
		synctest.Sleep(10 * time.Second)
		checkIdle(t, d)
	})
}

// TestHandBack: a call that waits for a slot is handed back after a while if there are other
// gateways, but not during a cold start.
func TestHandBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gateways := 1
		reg, f, _ := newRegistry(t, func(c *Config) { c.Share = func() (int, int) { return 0, gateways } })
		fn := fleettest.NewFunction("a", 1, 0)
		f.Put(fn)
		d := reg.DispatcherFor(f.Get(fn.Ref))
		acquire := func() chan error {
			got := make(chan error, 1)
			r := &testRequest{d: d, Waiter: Waiter{Kind: KindAsyncCall}}
			go func() {
				err := r.acquire(t.Context())
				if err == nil {
					r.release(ResultHandled)
				}
				got <- err
			}()
			return got
		}
		for ; gateways <= 2; gateways++ {
			got := acquire()
			time.Sleep(10 * time.Second)
			select {
			case err := <-got:
				t.Fatalf("during a cold start with %d gateways: %v", gateways, err)
			default:
			}
			e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(2, 0))
			if err := <-got; err != nil {
				t.Fatalf("after a cold start with %d gateways: %v", gateways, err)
			}
			var busy []*testRequest
			for range 2 / gateways {
				busy = append(busy, acquireNow(t, d))
			}
			got = acquire()
			time.Sleep(10 * time.Second)
			select {
			case err := <-got:
				if gateways == 1 || errorReason(err) != string(ReasonNoAsyncQuota) {
					t.Errorf("%d gateways: %v", gateways, err)
				}
			default:
				if gateways > 1 {
					t.Error("not handed back")
				}
			}
			for _, r := range busy {
				r.release(ResultHandled)
			}
			time.Sleep(time.Second)
			fleettest.Put(f, fleettest.NewFunction("a", 1, 0), fleettest.WatchdogStatus(2, 0))
			_ = e
		}
	})
}

// TestNoShare: if all slots belong to other gateways, a call is rejected at once, so
// that the queue can deliver it through one of them.
func TestNoShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reasons [2]string
		for rank := range 2 {
			reg, f, _ := newRegistry(t, func(c *Config) { c.Share = func() (int, int) { return rank, 2 } })
			fn := fleettest.NewFunction("a", 1, 0)
			f.Put(fn)
			r := &testRequest{d: reg.DispatcherFor(f.Get(fn.Ref)), Waiter: Waiter{Kind: KindAsyncCall}}
			got := make(chan error, 1)
			start := time.Now()
			go func() { got <- r.acquire(t.Context()) }()
			synctest.Wait()
			fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0))
			err := <-got
			if waited := time.Since(start); waited > 0 {
				t.Errorf("waited %v", waited)
			}
			if err != nil {
				reasons[rank] = errorReason(err)
			} else {
				r.release(ResultHandled)
			}
		}
		if reasons != [2]string{"share", ""} && reasons != [2]string{"", "share"} {
			t.Errorf("reasons %q, want one share", reasons)
		}
	})
}

// TestHasShare: a gateway without any request also notices that pods have started.
func TestHasShare(t *testing.T) {
	for _, c := range []struct{ slots, gateways, before, after int }{{5, 1, 1, 1}, {5, 2, 1, 2}, {1, 2, 1, 1}, {3, 5, 1, 3}} {
		before, after := 0, 0
		for rank := range c.gateways {
			reg, f, _ := newRegistry(t, func(cfg *Config) { cfg.Share = func() (int, int) { return rank, c.gateways } })
			fn := fleettest.NewFunction("a", 1, 0)
			f.Put(fn)
			if reg.HasAsyncQuota(f.Get(fn.Ref)) {
				before++
			}
			if reg.HasAsyncQuota(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(c.slots, 0))) {
				after++
			}
		}
		if before != c.before || after != c.after {
			t.Errorf("%+v: %d gateways have a share before the pod has started, and %d afterwards", c, before, after)
		}
	}
}

func TestOneGatewayHasTheSlotsOfAFunctionWithARate(t *testing.T) {
	// A pod without fwatchdog cannot reject what the other gateway sends beyond its limit.
	for slots, status := range map[int]fleet.PodStatus{6: fleettest.WatchdogStatus(6, 0), 3: fleettest.NoWatchdogStatus} {
		for rank := range 2 {
			reg, f, _ := newRegistry(t, func(cfg *Config) { cfg.Share = func() (int, int) { return rank, 2 } })
			fn := fleettest.NewFunction("a", 1, 1)
			fn.Spec.AsyncRate.PerSecond, fn.Spec.Concurrency = 10, 6
			e, want := fleettest.Put(f, fn, status), slots*fleet.InstanceQuota(1, rank, 2, fn.Ref.String())
			has, ps := reg.HasAsyncQuota(e), &reg.DispatcherFor(e).endpoints
			c := ps.criteria(e, time.Now())
			if got := c.asyncQuota(ps.all[0]); got != want || has != (want > 0) {
				t.Errorf("gateway %d: got %d slots and HasAsyncQuota %v, want %d", rank, got, has, want)
			}
		}
	}
}

func TestPodThatRanOutOfMemoryGetsOneCallFromAllGateways(t *testing.T) {
	for name, c := range map[string]struct {
		status fleet.PodStatus
		rate   function.Rate
	}{
		"no limit":     {status: fleettest.WatchdogStatus(0, 0)},
		"max_inflight": {status: fleettest.WatchdogStatus(30, 0)},
		"no watchdog":  {status: fleettest.NoWatchdogStatus},
		"a rate":       {status: fleettest.WatchdogStatus(0, 0), rate: function.Rate{PerSecond: 9, Text: "9/s"}},
	} {
		t.Run(name, func(t *testing.T) {
			const gateways = 3
			f, fn := fleet.New(fleet.Config{}), fleettest.NewFunction("a", 1, 1)
			fn.Spec.AsyncRate = c.rate
			fn.Pods[0].OOMKilled = time.Now()
			e := fleettest.Put(f, fn, c.status)
			e.Pods()[0].AdoptOOMLimit(time.Now(), 1)
			calls, withQuota := 0, 0
			for rank := range gateways {
				reg, _, _ := newRegistry(t, func(cfg *Config) {
					cfg.Fleet = f
					cfg.Share = func() (int, int) { return rank, gateways }
				})
				d := reg.DispatcherFor(e)
				acquireNow(t, d) // a request does not take the place of the call
				calls += admitCallsUntilFull(t, d)
				acquireNow(t, d) // nor the call that of a request
				if reg.HasAsyncQuota(e) {
					withQuota++
				}
			}
			if calls != 1 || withQuota != 1 {
				t.Errorf("the pod has %d calls, and %d gateways have a quota", calls, withQuota)
			}
		})
	}
}

func admitCallsUntilFull(t *testing.T, d *Dispatcher) (admitted int) {
	t.Helper()
	for ; ; admitted++ {
		w := Waiter{Kind: KindAsyncCall}
		if err := d.Admit(&w, true); err != nil {
			t.Fatal(err)
		}
		if w.endpoint == nil {
			d.Cancel(&w)
			return admitted
		}
	}
}
