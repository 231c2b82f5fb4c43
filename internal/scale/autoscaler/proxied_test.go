package autoscaler

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// newProxiedCluster has pods in which a login proxy answers the probes.
func newProxiedCluster(t *testing.T, spec function.Spec, pods int) *cluster {
	c := newCluster(t, spec, 0)
	c.change = func(p *function.Pod) *fleet.PodStatus {
		p.WatchdogBehindProxy = true
		return &fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}
	}
	c.setReplicas(pods)
	return c
}

func TestLoadBehindProxyCountsOnce(t *testing.T) {
	for name, row := range map[string]struct{ inWatchdog, forwarded, want int }{
		"through the Service": {inWatchdog: 8, want: 8},
		"through the gateway": {inWatchdog: 8, forwarded: 8, want: 8},
		"served by the proxy": {inWatchdog: 1, forwarded: 8, want: 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newProxiedCluster(t, capacitySpec(), 1)
			c.setLoad(float64(row.inWatchdog))
			c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Pods: map[string]fleet.PodDemand{}}}
			c.run(func(a *Autoscaler) {
				for second := range 5 {
					c.mu.Lock()
					c.report.Functions[0].Pods = map[string]fleet.PodDemand{"f-0": {UID: "f-0", Running: row.forwarded, RunningSeconds: float64(row.forwarded * second)}}
					c.mu.Unlock()
					wait(time.Second)
				}
				if e := explain(a, c); e.Load != float64(row.want) || c.replicas() != 2 {
					t.Errorf("%s: a load of %v, and %d replicas", name, e.Load, c.replicas())
				}
			})
		})
	}
}

// The program behind the proxy may be of-watchdog, whose metrics weir cannot use.
func TestUnreadMetricsBehindProxyPreventNoScaleDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newProxiedCluster(t, zeroSpec(), 2)
		c.pods["f-0"] = nil
		c.pods["f-1"] = nil
		c.run(func(*Autoscaler) { wait(10 * time.Minute) })
		if c.written() != "2>1" || len(c.told("MetricsUnavailable")) > 0 {
			t.Errorf("wrote %q, with the events %+v", c.written(), c.events)
		}
		if why := c.told("NotScaledToZero"); len(why) == 0 || !strings.Contains(why[0], "before fwatchdog") {
			t.Errorf("the reason against zero: %q", why)
		}
	})
}
