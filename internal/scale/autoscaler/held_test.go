package autoscaler

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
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
					p.SetStatus(fleet.PodStatus{State: fleet.PodStarting, Kind: fleet.KindWatchdog})
				}
				c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, LacksResources: true, MaxInflight: 100})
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
			c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, LacksResources: true, MaxInflight: 100})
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

func TestHeldRequestsShowAsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.setLoad(4)
		pod := c.pods["f-0"]
		pod.Held = 3
		c.run(func(a *Autoscaler) {
			const usual = "1 replica for 4 requests at once | Load: 1 request running and 3 waiting | Target: 5 per replica"
			wait(3 * time.Second)
			if e := explain(a, c); oneLine(policy.Summary{Headline: e.Summary, Facts: e.Facts}) != usual || e.Load != 4 || e.MemoryWait != (measure.MemoryWait{}) {
				t.Errorf("while the handler starts: %+v", e)
			}
			for range 3 {
				c.mu.Lock()
				pod.Held, pod.IdleBytes, pod.RequestBytes = 0, 40, 130
				pod.HeldSeconds += 3
				pod.MemorySeconds += 3
				c.mu.Unlock()
				wait(time.Second)
			}
			got := a.reporter.Activities(c.fn.Ref.String())[c.fn.Ref.String()]
			if oneLine(policy.Summary{Headline: got.Summary, Facts: got.Facts}) != "requests wait for memory; raise the memory limit, or for a leak set handler_max_requests | Scaling: "+usual || got.Running != 4 || got.Held != 3 || got.MemoryWait.IdleBytes != 40 {
				t.Errorf("during the wait: %+v", got)
			}
			wait(10 * time.Second)
			if e := explain(a, c); e.Summary != "1 replica for 4 requests at once" || e.MemoryWait.RequestBytes != 130 {
				t.Errorf("after it: %+v", e)
			}
			wait(time.Minute)
			if e := explain(a, c); e.MemoryWait != (measure.MemoryWait{}) {
				t.Errorf("a minute later: %+v", e)
			}
		})
	})
}

func TestWaitBesideAmpleMemoryAsksForNoHigherLimit(t *testing.T) {
	type memory struct{ usage, peak float64 }
	for m, advised := range map[memory]bool{{usage: 0.08, peak: 0.01}: false, {usage: 0.08, peak: 0.7}: true, {usage: 0.8}: true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			c.setLoad(4)
			pod := c.pods["f-0"]
			pod.Held = 3
			pod.MemoryUsage = m.usage
			pod.MemoryPeak.Cold = m.peak
			c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, LacksResources: true, Lacks: "memory"})
			c.run(func(a *Autoscaler) {
				for range 3 {
					c.mu.Lock()
					pod.MemorySeconds += 3
					c.mu.Unlock()
					wait(time.Second)
				}
				if got := explain(a, c).Summary; strings.Contains(got, "raise the memory limit") != advised {
					t.Errorf("%+v: %s", m, got)
				}
			})
		})
	}
}
