package dispatch

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// TestClientsGoFirst: clients get a slot before calls that have waited longer, whether the slot was
// released or belongs to a pod whose limit has risen.
func TestClientsGoFirst(t *testing.T) {
	for _, released := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			reg, f, _ := newRegistry(t, nil)
			e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0))
			d := reg.DispatcherFor(e)
			first := acquireNow(t, d)
			var order []string
			for _, name := range []string{"call 1", "call 2", "call 3", "client 1", "client 2"} {
				go func() {
					r := &testRequest{d: d, Waiter: Waiter{Kind: callIf(name[1] == 'a')}}
					if err := r.acquire(t.Context()); err != nil {
						t.Error(err)
						return
					}
					order = append(order, name) // no race: there is one slot
					r.release(ResultHandled)
				}()
				synctest.Wait()
			}
			if released {
				first.release(ResultHandled)
			} else {
				e.Pods()[0].SetStatus(fleettest.WatchdogStatus(2, 0))
				defer first.release(ResultHandled)
			}
			synctest.Wait()
			if want := []string{"client 1", "client 2", "call 1", "call 2", "call 3"}; !slices.Equal(order, want) {
				t.Errorf("slot released: %t; served in the order %q", released, order)
			}
		})
	}
}

// TestBacklogUnderClientLoad: under constant load from more clients than a pod has slots, a backlog of
// calls makes progress, and clients keep about nine tenths of the throughput that they have without it.
//
//test:slow
func TestBacklogUnderClientLoad(t *testing.T) {
	const clients, clientTime, duration = 60, 100 * time.Millisecond, 100 * time.Second
	run := func(t *testing.T, status fleet.PodStatus, gateways, backlog int, callTime time.Duration) (requests, calls int64) {
		synctest.Test(t, func(t *testing.T) {
			reg, f, _ := newRegistry(t, func(c *Config) { c.Share = func() (int, int) { return 0, gateways } })
			fn := fleettest.NewFunction("a", 1, 1)
			fn.Spec.Max = 1
			d := reg.DispatcherFor(fleettest.Put(f, fn, status))
			ctx, stop := context.WithTimeout(t.Context(), duration)
			defer stop()
			var all sync.WaitGroup
			var served [2]atomic.Int64
			send := func(async bool, takes time.Duration, count *atomic.Int64) {
				for ctx.Err() == nil {
					// A call that was handed back returns, as from the queue.
					if r := (&testRequest{d: d, Waiter: Waiter{Kind: callIf(async)}}); r.acquire(ctx) == nil {
						count.Add(1)
						time.Sleep(takes)
						r.release(ResultHandled)
					}
				}
			}
			for range clients {
				all.Go(func() { send(false, clientTime, &served[0]) })
				time.Sleep(time.Millisecond)
			}
			for range backlog {
				all.Go(func() { send(true, callTime, &served[1]) })
			}
			all.Wait()
			synctest.Wait()
			checkIdle(t, d)
			requests, calls = served[0].Load(), served[1].Load()
		})
		return requests, calls
	}
	for name, status := range map[string]fleet.PodStatus{
		"limit":           fleettest.WatchdogStatus(20, 0),
		"limit and queue": fleettest.WatchdogStatus(20, 10),
		"no limit":        fleettest.WatchdogStatus(0, 0),
	} {
		for gateways := 1; gateways <= 2; gateways++ {
			for _, callTime := range []time.Duration{clientTime, 10 * time.Second} {
				t.Run(fmt.Sprintf("%s, %d gateways, calls of %s", name, gateways, callTime), func(t *testing.T) {
					alone, _ := run(t, status, gateways, 0, 0)
					requests, calls := run(t, status, gateways, 30, callTime)
					if requests < alone*85/100 {
						t.Errorf("clients sent %d requests, and %d without the backlog", requests, alone)
					}
					if oneSlot := int64(duration / callTime); calls < oneSlot*8/10 {
						t.Errorf("%d calls ran; one slot would have run %d", calls, oneSlot)
					}
				})
			}
		}
	}
}

// TestBacklogWithOneSlot: every tenth request is a call.
func TestBacklogWithOneSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0)))
		first := acquireNow(t, d)
		order := ""
		for _, kind := range "AAA" + "cccccccccccccccccccc" {
			go func() {
				if r := (&testRequest{d: d, Waiter: Waiter{Kind: callIf(kind == 'A')}}); r.acquire(t.Context()) == nil {
					order += string(kind)
					r.release(ResultHandled)
				}
			}()
			synctest.Wait()
		}
		first.release(ResultHandled)
		synctest.Wait()
		if want := "cccccccccAcccccccccAccA"; order != want {
			t.Errorf("served in the order %s, want %s", order, want)
		}
	})
}
