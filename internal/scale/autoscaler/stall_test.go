package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestCallsKeepNoPodsOfAVersionPastItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 0)
		c.fn.FailedVersion = function.FailedVersion{Cause: "ProgressDeadlineExceeded", Deadline: 10 * time.Minute}
		c.change = func(p *function.Pod) *fleet.PodStatus {
			p.Ready = false
			return &fleet.PodStatus{Kind: fleet.KindWatchdog, State: fleet.PodStarting}
		}
		c.setReplicas(1)
		c.setBacklog(10_000)
		c.run(func(*Autoscaler) {
			wait(9 * time.Minute)
			if n := c.replicas(); n != c.fn.Spec.Max {
				t.Errorf("%d replicas before the deadline", n)
			}
			wait(2 * time.Minute)
			if n := c.replicas(); n != 1 {
				t.Errorf("%d replicas after the deadline", n)
			}
		})
	})
}

func TestPodStaysWhileItsStartupProbeAllowsIt(t *testing.T) {
	for name, version := range map[string]function.FailedVersion{
		"no new version":          {},
		"it has crashed at first": {Cause: "Error, exit code 1", Deadline: 10 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			spec := capacitySpec()
			spec.ScaleToZero = true
			spec.ZeroAfter = time.Minute
			c := newCluster(t, spec, 0)
			c.fn.FailedVersion = version
			deadline := time.Now().Add(90 * time.Minute)
			c.change = func(p *function.Pod) *fleet.PodStatus {
				p.Ready = false
				p.StartupDeadline = deadline
				return &fleet.PodStatus{Kind: fleet.KindWatchdog, State: fleet.PodStarting}
			}
			c.setReplicas(1)
			c.run(func(*Autoscaler) {
				wait(89 * time.Minute)
				if c.replicas() != 1 {
					t.Errorf("%s: wrote %q while the probe allows the start", name, c.written())
				}
				wait(2 * time.Minute)
				if c.replicas() != 0 {
					t.Errorf("%s: the pod stays after its probe has failed", name)
				}
			})
		})
	}
}

func TestAbandonedRequestsCountInPodsThatCompleteThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 2)
		measure := c.measurer()
		c.setLoad(1)
		for _, counters := range c.pods {
			counters.Abandoned = 1
		}
		if d := measure(fleet.Demand{}); d.Abandoned != 2 {
			t.Errorf("%v requests of two silent pods are left out", d.Abandoned)
		}
		c.pods["f-0"].AbandonedCompleted = 1
		if d := measure(fleet.Demand{}); d.Abandoned != 0 {
			t.Errorf("%v requests are left out, although a pod has completed one", d.Abandoned)
		}
	})
}
