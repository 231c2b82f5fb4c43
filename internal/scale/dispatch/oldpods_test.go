package dispatch

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// Whatever asks for a start, it happens as soon as the old pod has ended, however long that takes.
func TestStartAfterOldPods(t *testing.T) {
	const stopTime = 10 * time.Minute
	for name, row := range map[string]struct {
		start func(*testing.T, *Registry, *fleet.Entry)
		want  int
	}{
		"wake":  {func(_ *testing.T, r *Registry, e *fleet.Entry) { r.Wake(e) }, 1},
		"scale": {func(_ *testing.T, r *Registry, e *fleet.Entry) { r.ScaleAfterOldPodsExit(e, 3) }, 3},
		"scale, and back to zero": {func(_ *testing.T, r *Registry, e *fleet.Entry) {
			r.ScaleAfterOldPodsExit(e, 3)
			time.Sleep(time.Second)
			r.ScaleAfterOldPodsExit(e, 0)
		}, 0},
		"a request that times out": {func(t *testing.T, r *Registry, e *fleet.Entry) {
			errs := sendAtOnce(t.Context(), r, e, 1, 0)
			if len(errs) != 1 || !strings.Contains(errs[0].Error(), "an old pod has not ended") {
				t.Errorf("errors %v", errs)
			}
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg, f, p := newRegistry(t, nil)
				c, end := newFakeCluster(f, p, 0), time.Now().Add(stopTime)
				p.OnWake = func(ctx context.Context, ref function.Ref, replicas int) error {
					if time.Now().Before(end) {
						return fmt.Errorf("%w: a-0", function.ErrOldPodsRunning)
					}
					return c.wake(ctx, ref, replicas)
				}
				fn := fleettest.NewFunction("a", 0, 0)
				f.Put(fn)
				row.start(t, reg, f.Get(fn.Ref))
				synctest.Sleep(time.Until(end) + oldPodsPollInterval)
				if got := f.Get(fn.Ref).Function().Replicas; got != row.want {
					t.Errorf("%d replicas, want %d", got, row.want)
				}
				if reg.DispatcherFor(f.Get(fn.Ref)).waker.active {
					t.Error("scaleUp still runs")
				}
			})
		})
	}
}
