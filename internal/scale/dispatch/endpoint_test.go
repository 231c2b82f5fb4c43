package dispatch

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

func TestPick(t *testing.T) {
	// acquire takes n free slots and returns the names of their pods.
	acquire := func(t *testing.T, d *Dispatcher, n int) (names []string) {
		t.Helper()
		for range n {
			names = append(names, acquireNow(t, d).pod.Info().Name)
		}
		return names
	}
	checkFull := func(t *testing.T, d *Dispatcher) {
		t.Helper()
		w := &Waiter{}
		if err := d.Admit(w, true); err != nil || w.endpoint != nil {
			t.Fatalf("a request exceeds the limit: %v, %v", w.endpoint, err)
		}
		d.Cancel(w)
	}
	t.Run("low limit: one pod after the other", func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		fn := fleettest.NewFunction("a", 2, 2)
		fn.Spec.Max = 2
		d := reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 1)))
		got := acquire(t, d, 6)
		// The queues of the pods are used last.
		if want := []string{"a-0", "a-0", "a-1", "a-1", "a-0", "a-1"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		checkFull(t, d)
	})
	t.Run("higher limit: in turn, without full pods", func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 3, 3), fleettest.WatchdogStatus(5, 0))
		e.Pods()[1].SetStatus(fleettest.WatchdogStatus(4, 0))
		got := acquire(t, reg.DispatcherFor(e), 14)
		count := map[string]int{}
		for _, name := range got {
			count[name]++
		}
		if want := []string{"a-0", "a-1", "a-2", "a-0"}; !slices.Equal(got[:4], want) || count["a-0"] != 5 || count["a-1"] != 4 || count["a-2"] != 5 {
			t.Errorf("got %v", got)
		}
		checkFull(t, reg.DispatcherFor(e))
	})
	t.Run("one of two gateways: its share of each pod, then all other slots", func(t *testing.T) {
		reg, f, _ := newRegistry(t, func(c *Config) { c.Share = func() (int, int) { return 0, 2 } })
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 2, 2), fleettest.WatchdogStatus(3, 0)))
		if got, want := acquire(t, d, 6), []string{"a-0", "a-0", "a-1", "a-1", "a-0", "a-1"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		checkFull(t, d)
	})
	t.Run("pods without fwatchdog: the function's concurrency", func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		fn := fleettest.NewFunction("a", 2, 2)
		fn.Spec.Concurrency = 3
		d := reg.DispatcherFor(fleettest.Put(f, fn, fleettest.NoWatchdogStatus))
		if got, want := acquire(t, d, 6), []string{"a-0", "a-0", "a-0", "a-1", "a-1", "a-1"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		checkFull(t, d)
	})
	t.Run("of-watchdog: max_inflight of its container", func(t *testing.T) {
		for concurrency, want := range map[int]int{0: 5, 3: 3, 50: 5} {
			f := fleet.New(fleet.Config{})
			fn := fleettest.NewFunction("a", 1, 1)
			fn.Spec.Concurrency, fn.Pods[0].MaxInflight = concurrency, 5
			e := fleettest.Put(f, fn, fleettest.NoWatchdogStatus)
			requests := 0
			for rank := range 2 {
				reg, _, _ := newRegistry(t, func(c *Config) { c.Fleet, c.Share = f, func() (int, int) { return rank, 2 } })
				d := reg.DispatcherFor(e)
				for range 10 {
					w := &Waiter{}
					if err := d.Admit(w, true); err != nil {
						t.Fatal(err)
					}
					if w.endpoint != nil {
						requests++
					} else {
						d.Cancel(w)
					}
				}
			}
			if requests != want {
				t.Errorf("concurrency %d: two gateways sent %d requests at once, want %d", concurrency, requests, want)
			}
		}
	})
	t.Run("no limit: the less loaded of two", func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 10, 10), fleettest.NoWatchdogStatus))
		count := map[string]int{}
		for _, name := range acquire(t, d, 1000) {
			count[name]++
		}
		for name, n := range count {
			if n < 92 || n > 108 { // with one random choice, the deviation would often exceed 30
				t.Errorf("pod %s has %d of 1000 requests, want about 100", name, n)
			}
		}
	})
	t.Run("full pods last", func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 2, 2), fleettest.WatchdogStatus(2, 0))
		status := fleettest.WatchdogStatus(2, 0)
		status.HasFreeSlot = false
		e.Pods()[0].SetStatus(status)
		if got, want := acquire(t, reg.DispatcherFor(e), 3), []string{"a-1", "a-1", "a-0"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
	t.Run("only started pods with resources", func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 4, 4), fleettest.WatchdogStatus(9, 0))
		e.Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarting})
		e.Pods()[1].MarkStopping()
		e.Pods()[2].SetStatus(fleettest.NoResourcesStatus)
		if got, want := acquire(t, reg.DispatcherFor(e), 2), []string{"a-3", "a-3"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// TestRecordResult: a failed attempt changes the pod's state in the fleet.
func TestRecordResult(t *testing.T) {
	for result, want := range map[AttemptResult]fleet.PodState{ResultNotSent: fleet.PodStarted, ResultHandled: fleet.PodStarted, ResultRejected: fleet.PodStarted,
		ResultDraining: fleet.PodStopping, ResultUnreachable: fleet.PodStarting, ResultConnectionBroken: fleet.PodStarting} {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(5, 0))
		d := reg.DispatcherFor(e)
		acquireNow(t, d).release(result)
		p := e.Pods()[0]
		if p.State() != want || p.Status().HasFreeSlot != (result == ResultNotSent || result == ResultHandled) {
			t.Errorf("result %d: %v, HasFreeSlot %v", result, p.State(), p.Status().HasFreeSlot)
		}
		checkIdle(t, d)
	}
	// Without fwatchdog, a handler may close a connection and continue to run.
	reg, f, _ := newRegistry(t, nil)
	e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.NoWatchdogStatus)
	acquireNow(t, reg.DispatcherFor(e)).release(ResultConnectionBroken)
	if got := e.Pods()[0].State(); got != fleet.PodStarted {
		t.Errorf("pod without fwatchdog: %v", got)
	}
}

// TestRamp: after a rejection, a pod that reports a free slot does not get all waiting
// requests at once.
func TestRamp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(100, 0))
		d := reg.DispatcherFor(e)
		acquireNow(t, d).release(ResultRejected)
		var sent atomic.Int64
		for range 50 {
			go func() {
				r := &testRequest{d: d}
				if err := r.acquire(t.Context()); err != nil {
					t.Error(err)
				}
				sent.Add(1)
				time.Sleep(time.Minute)
				r.release(ResultHandled)
			}()
		}
		synctest.Wait()
		if got := sent.Load(); got != 0 {
			t.Fatalf("a full pod gets %d requests", got)
		}
		e.Pods()[0].SetStatus(fleettest.WatchdogStatus(100, 0))
		synctest.Wait()
		if got := sent.Load(); got != 1 {
			t.Errorf("the pod gets %d requests at once, want 1", got)
		}
		for range 4 {
			before := sent.Load()
			synctest.Sleep(rampUpInterval + time.Millisecond)
			if got := sent.Load(); got <= before {
				t.Errorf("after one more step still %d requests", got)
			}
		}
		synctest.Sleep(time.Second)
		if got := sent.Load(); got != 50 {
			t.Errorf("after a second %d of 50 requests", got)
		}
		synctest.Sleep(time.Minute)
		checkIdle(t, d)
	})
}

// TestFullRetry: a pod that reports that it is full gets a request from time to time.
func TestFullRetry(t *testing.T) {
	for _, c := range []struct {
		name     string
		result   AttemptResult
		min, max int64 // attempts in ten seconds
	}{
		{"rejected", ResultRejected, 10, 18}, // after 50, 100, 200, 400, 800, 800 … ms
		{"accepted", ResultHandled, 50, 50},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg, f, _ := newRegistry(t, nil)
				d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(100, 0)))
				acquireNow(t, d).release(ResultRejected)
				ctx, leave := context.WithCancel(t.Context())
				var attempts atomic.Int64
				for range 50 {
					go func() {
						r := &testRequest{d: d}
						for err := r.acquire(ctx); err == nil; err = d.Wait(ctx, &r.Waiter) {
							attempts.Add(1)
							if c.result == ResultHandled {
								time.Sleep(time.Minute)
								r.release(c.result)
								return
							}
							r.release(c.result)
						}
					}()
				}
				time.Sleep(10 * time.Second)
				if got := attempts.Load(); got < c.min || got > c.max {
					t.Errorf("%d attempts, want %d to %d", got, c.min, c.max)
				}
				leave()
				synctest.Sleep(2 * time.Minute)
				checkIdle(t, d)
			})
		})
	}
}

// TestOlderTime: goroutines read the clock before they get the lock, so the time may be
// earlier than in the previous call. That must not cause a shift by a negative number.
func TestOlderTime(t *testing.T) {
	now := time.Now()
	p := &endpoint{limited: true, full: true, base: 3}
	if got := p.limitAfterRejection(true, now); got != 4 {
		t.Fatalf("limit %d, want 4", got)
	}
	if got := p.limitAfterRejection(true, now.Add(-time.Second)); got != 4 {
		t.Errorf("a second earlier: limit %d, want 4", got)
	}
	m := inFlightMeter{n: 1, integral: 5, updated: now}
	if got := m.seconds(now.Add(-time.Second)); got != 5 {
		t.Errorf("the integral decreased to %v", got)
	}
}
