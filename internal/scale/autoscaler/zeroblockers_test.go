package autoscaler

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// TestOwnServiceAndZero: a function whose own Service is in use is scaled to zero only if fwatchdog counts
// all its requests. weir/gateway-only does not change that, and no Event recommends it.
func TestOwnServiceAndZero(t *testing.T) {
	one, two := []function.ServicePort{{Listen: 10000}}, []function.ServicePort{{Listen: 10000}, {Listen: 10001, Target: 9000}}
	plain := fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}
	watchdog := fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true}
	for name, row := range map[string]struct {
		setting, keep string
		ports         []function.ServicePort
		gatewayOnly   bool
		status        fleet.PodStatus
		want          string // in the Event, or "" if the function is scaled to zero
	}{
		"no fwatchdog":               {setting: "auto", ports: one, status: plain, want: "no fwatchdog"},
		"no fwatchdog, gateway-only": {setting: "auto", ports: one, gatewayOnly: true, status: plain, want: "no fwatchdog"},
		"by default, gateway-only":   {ports: one, gatewayOnly: true, status: plain, want: "no fwatchdog"},
		"no Service yet":             {setting: "web", status: plain, want: "no fwatchdog"},
		"other port":                 {setting: "auto", ports: two, status: watchdog, want: "port 9000"},
		"other port, gateway-only":   {setting: "auto", ports: two, gatewayOnly: true, status: watchdog, want: "port 9000"},
		"the provider's reason":      {keep: "it has a UDP port", gatewayOnly: true, status: watchdog, want: "it has a UDP port"},
		"fwatchdog, gateway-only":    {setting: "auto", ports: one, gatewayOnly: true, status: watchdog},
		"none, gateway-only":         {setting: "none", gatewayOnly: true, status: plain},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, zeroSpec(), 1)
				c.fn.Spec.Service, c.fn.Spec.GatewayOnly, c.fn.ServicePorts, c.fn.ZeroBlocker.Cause = row.setting, row.gatewayOnly, row.ports, row.keep
				c.setReplicas(1)
				c.entry().Pods()[0].SetStatus(row.status)
				c.run(func(*Autoscaler) { wait(5 * time.Minute) })
				if kept := c.replicas() > 0; kept != (row.want != "") || len(c.events) != 1 {
					t.Fatalf("%d replicas, events %+v", c.replicas(), c.events)
				}
				if text := c.events[0].Message; !strings.Contains(text, row.want) || strings.Contains(text, "gateway-only to true") {
					t.Errorf("Event %q, want %q and no advice to set gateway-only", text, row.want)
				}
			})
		})
	}
}
