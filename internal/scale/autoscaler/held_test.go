package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// Held requests are in flight, but do not show how many fit into a pod.
func TestHeldRequestsAddReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Target = 40
		c := newCluster(t, spec, 1)
		c.setLoad(8)
		c.pods["f-0"].Held = 6
		c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Waiting: 1}}
		c.run(func(a *Autoscaler) {
			for range 10 {
				for _, p := range c.entry().Pods()[1:] {
					p.Update(fleet.Status{State: fleet.Starting, Kind: fleet.Watchdog})
				}
				c.entry().Pods()[0].Update(fleet.Status{State: fleet.Started, Kind: fleet.Watchdog, LacksResources: true, MaxInflight: 100})
				wait(time.Second)
			}
			if c.replicas() < 4 {
				t.Errorf("%d replicas: %s", c.replicas(), explain(a, c).Why)
			}
		})
	})
}

// The guards of a new pod start one request, then two, then more. That is not yet what fits into a pod.
func TestFirstStepsOfTheGuardsAddNoReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Target = 40
		c := newCluster(t, spec, 1)
		c.setLoad(30)
		c.run(func(a *Autoscaler) {
			c.entry().Pods()[0].Update(fleet.Status{State: fleet.Started, Kind: fleet.Watchdog, LacksResources: true, MaxInflight: 100})
			for _, running := range []float64{1, 2, 6, 30} {
				c.mu.Lock()
				c.pods["f-0"].Held = 30 - running
				c.mu.Unlock()
				wait(3 * time.Second)
			}
			if c.written() != "" {
				t.Errorf("wrote %s: %s", c.written(), explain(a, c).Why)
			}
		})
	})
}
