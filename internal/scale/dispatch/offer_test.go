package dispatch

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// contender is one of several gateways that overload a pod, on a virtual clock.
type contender struct {
	d                *Dispatcher
	slots            chan struct{} // of the pod
	served, rejected atomic.Int64
}

func (c *contender) probe(ctx context.Context) {
	for p := c.d.entry.Load().Pods()[0]; ctx.Err() == nil; time.Sleep(fleet.SlotWaitProbeInterval*4/5 + rand.N(fleet.SlotWaitProbeInterval*2/5)) {
		if len(c.slots) < cap(c.slots) {
			p.SetStatus(fleettest.WatchdogStatus(cap(c.slots), 0))
		}
	}
}

func (c *contender) call(ctx context.Context, mean time.Duration) {
	r := &testRequest{d: c.d}
	for err := r.acquire(ctx); err == nil; err = c.d.Wait(ctx, &r.Waiter) {
		select {
		case c.slots <- struct{}{}:
			time.Sleep(mean*4/5 + rand.N(mean*2/5))
			<-c.slots
			c.served.Add(1)
			r.release(ResultHandled)
			return
		default:
			time.Sleep(time.Millisecond)
			c.rejected.Add(1)
			r.release(ResultRejected)
		}
	}
}

// The first gateway has taken all slots when the others get their first requests.
//
//test:slow
func TestOverloadStarvesNoGateway(t *testing.T) {
	for _, c := range []struct{ slots, gateways, loaded int }{{1, 2, 1}, {4, 2, 1}, {1, 2, 2}, {2, 2, 2}, {5, 2, 2}, {10, 2, 2}, {2, 3, 3}, {4, 3, 3}, {9, 3, 2}, {9, 3, 3}} {
		for _, mean := range []time.Duration{200 * time.Millisecond, 3 * time.Second} {
			t.Run(fmt.Sprintf("%+v,%v", c, mean), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					const duration = 3 * time.Minute
					ctx, cancel := context.WithTimeout(t.Context(), duration)
					defer cancel()
					slots, all := make(chan struct{}, c.slots), make([]*contender, c.loaded)
					var running sync.WaitGroup
					for rank := range all {
						reg, f, _ := newRegistry(t, func(cfg *Config) { cfg.Share = func() (int, int) { return rank, c.gateways } })
						g := &contender{d: reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(c.slots, 0))), slots: slots}
						all[rank] = g
						running.Go(func() { g.probe(ctx) })
						for range 3 * c.slots {
							running.Go(func() {
								for ctx.Err() == nil {
									g.call(ctx, mean)
								}
							})
						}
						time.Sleep(time.Second)
					}
					running.Wait()
					capacity, total := int64(c.slots)*int64(duration/mean), int64(0)
					for rank, g := range all {
						served, rejected := g.served.Load(), g.rejected.Load()
						total += served
						t.Logf("gateway %d: %d of %d served, %d rejected", rank, served, capacity, rejected)
						if served < capacity/int64(c.loaded)/2 {
							t.Errorf("gateway %d got less than half of its share", rank)
						}
						most := int64(5)
						if c.loaded < c.gateways {
							most = 30 // they keep offering each other the share of the idle one
						}
						if rejected > most*int64(duration/time.Second) {
							t.Errorf("gateway %d had more than %d rejections a second", rank, most)
						}
					}
					if total < capacity*9/10 {
						t.Errorf("%d requests were served, but the pod can serve %d", total, capacity)
					}
				})
			})
		}
	}
}
