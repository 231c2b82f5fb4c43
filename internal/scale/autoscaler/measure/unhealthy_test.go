package measure

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestLatestNewsOfAnyGatewaySaysWhetherAPodIsUnhealthy(t *testing.T) {
	pods, now := podsIn("ss"), time.Now()
	from := func(p fleet.PodDemand) GatewayDemand {
		return GatewayDemand{Demand: &fleet.Demand{Pods: map[string]fleet.PodDemand{"0": p}}}
	}
	unhealthy := from(fleet.PodDemand{UID: "0", LastUnhealthy: now})
	for name, row := range map[string]struct {
		gateways []GatewayDemand
		want     int
	}{
		"earlier success": {[]GatewayDemand{from(fleet.PodDemand{UID: "0", LastSuccess: now.Add(-time.Second)}), unhealthy}, 1},
		"later success":   {[]GatewayDemand{from(fleet.PodDemand{UID: "0", LastSuccess: now.Add(time.Second)}), unhealthy}, 0},
		"earlier process": {[]GatewayDemand{from(fleet.PodDemand{UID: "old", LastUnhealthy: now})}, 0},
	} {
		if got := unhealthyPods(pods, row.gateways, 2); len(got) != row.want {
			t.Errorf("%s: %v are unhealthy", name, got)
		}
	}
}
