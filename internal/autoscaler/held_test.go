package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/fleet"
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
			c.entry().Pods()[0].Update(fleet.Status{State: fleet.Started, Kind: fleet.Watchdog, LacksResources: true, MaxInflight: 100})
			if wait(10 * time.Second); c.replicas() < 4 {
				t.Errorf("%d replicas: %s", c.replicas(), explain(a, c).Why)
			}
		})
	})
}
