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

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/test/support/fleettest"
)

// TestOverloadServesClients: clients arrive at random and leave after 3 s. Patient ones and calls are among them.
func TestOverloadServesClients(t *testing.T) {
	t.Run("responses at the end", func(t *testing.T) { testOverload(t, false) })
	t.Run("streams", func(t *testing.T) { testOverload(t, true) })
}

func testOverload(t *testing.T, streams bool) {
	const slots, job, length = 2, 500 * time.Millisecond, 2 * time.Minute
	for _, factor := range []float64{1.25, 2, 10} {
		t.Run(fmt.Sprint(factor), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg, f, _ := newRegistry(t, nil)
				d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(slots, 0)))
				var served atomic.Int64
				end := time.Now().Add(length)
				send := func(async bool, patience time.Duration) bool {
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					defer cancel()
					r := &testRequest{d: d, Waiter: Waiter{Kind: callIf(async), Answered: streams}}
					if r.acquire(ctx) != nil {
						return false
					}
					if r.Abandoned = wait.Sleep(ctx, job) != nil; !r.Abandoned && time.Now().Before(end) {
						served.Add(1)
					}
					r.release(ResultHandled)
					return !r.Abandoned
				}
				var all sync.WaitGroup
				for i := range 20 {
					all.Go(func() {
						time.Sleep(time.Duration(i) * length / 20)
						if async := i%2 == 0; !send(async, 10*time.Second) {
							t.Errorf("patient request %d was not served; async: %t", i, async)
						}
					})
				}
				for random := rand.New(rand.NewPCG(1, 2)); time.Now().Before(end); {
					all.Go(func() { send(false, 3*time.Second) })
					time.Sleep(time.Duration(random.ExpFloat64() * float64(job) / slots / factor))
				}
				all.Wait()
				synctest.Wait()
				checkIdle(t, d)
				percent := 100 * served.Load() / int64(slots*length/job)
				if t.Logf("%d %% of the capacity", percent); percent < 85 {
					t.Error("want at least 85 %")
				}
			})
		})
	}
}
