package autoscaler

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestConnectionsKeepPodWithoutLoad(t *testing.T) {
	testObserved(t, zeroSpec(), 1, func(t *testing.T, c *observedCluster) {
		c.setGateway(fleet.Demand{Running: 1, Pods: map[string]fleet.PodDemand{"f-0": {UID: "f-0", Connections: 500}}})
		c.expect(2*c.fn.Spec.ZeroAfter, 1)
		if e := explain(c.Autoscaler, c.cluster); !strings.Contains(e.KeptAwake, "weir/busy-while-connected: 500") {
			t.Errorf("%+v", e)
		}
		if d := c.measureOnce(c.Autoscaler); !slices.Equal(d.Busy, []string{"f-0"}) {
			t.Errorf("the pod would be removed first: %+v", d)
		}
		c.setGateway(fleet.Demand{})
		c.expect(c.fn.Spec.ZeroAfter+5*time.Second, 0)
	})
}

func TestLightRequestsKeepPodWithoutLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		measure := c.measurer()
		cold := measure(fleet.Demand{Waiting: 1, OnlyLight: true})
		cold.Started = 0
		if decision, _, _ := policy.Decide(time.Now(), &c.fn.Spec, &cold, policy.State{}); cold.Open != 1 || !cold.LoadKnown || decision.Load != 0 {
			t.Errorf("during a start: %+v", cold)
		}
		d := measure(fleet.Demand{Requests: 50, Light: 50, Running: 1, Pods: map[string]fleet.PodDemand{"f-0": {UID: "f-0", Light: 50}}})
		if len(d.Busy) != 1 || d.Running+d.Arrivals != 0 {
			t.Errorf("through weir: %+v", d)
		}
		c.pods["f-0"].Light = 50
		if d = measure(fleet.Demand{}); d.Open != 1 || len(d.Busy) != 1 || d.Running != 0 {
			t.Errorf("direct: %+v", d)
		}
		c.pods["f-0"].Light, c.pods["f-0"].LightEnded = 0, 50
		if d = measure(fleet.Demand{}); d.Open != 0 || d.Rate != 0 || !d.LastEnd.Equal(time.Now()) {
			t.Errorf("ended: %+v", d)
		}
	})
}
