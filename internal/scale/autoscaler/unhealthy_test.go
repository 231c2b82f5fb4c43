package autoscaler

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func (c *cluster) setUnhealthy(names ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pods := map[string]fleet.PodDemand{}
	for _, name := range names {
		pods[name] = fleet.PodDemand{UID: name, LastUnhealthy: time.Now()}
	}
	c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Pods: pods}}
}

// testMinimum runs a function that has as many replicas as its minimum, and no load.
func testMinimum(t *testing.T, least, most int, kind string, body func(*testing.T, *cluster, *Autoscaler)) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Min, spec.Max = least, most
		c := newCluster(t, spec, least)
		c.fn.Kind = kind
		c.setReplicas(least)
		c.run(func(a *Autoscaler) { body(t, c, a) })
	})
}

func TestUnhealthyPodIsNoCapacityAndIsNamed(t *testing.T) {
	testMinimum(t, 3, 20, function.KindDeployment, func(t *testing.T, c *cluster, a *Autoscaler) {
		c.setUnhealthy("f-1")
		wait(5 * time.Minute)
		e := explain(a, c)
		remedy := func(f policy.SummaryRow) bool {
			return f.Label == "Avoided" && strings.Contains(f.Text, "kubectl logs -n ns f-1")
		}
		if c.written() != "3>4" || e.Changes[0].Reason != policy.ReasonUnhealthyPod || e.Summary != "avoids f-1, which only fails" || !slices.ContainsFunc(e.Facts, remedy) {
			t.Fatalf("wrote %q: %+v", c.written(), e)
		}
		if got := a.reporter.Activities("")["f.ns"].ReplicaProblem; !strings.Contains(got, "f-1") {
			t.Errorf("the dashboard gets %q", got)
		}
		c.setUnhealthy()
		wait(3 * TickInterval)
		c.mu.Lock()
		defer c.mu.Unlock()
		events := slices.DeleteFunc(c.events, func(e function.Event) bool { return e.Reason != "ReplicaAvoided" })
		if len(events) != 1 || c.replicas() != 3 || c.busy[0]["f-1"] != function.DeletionCostStopFirst || len(c.busy[len(c.busy)-1]) > 0 {
			t.Errorf("%d replicas, protected %v, Events %+v", c.replicas(), c.busy, events)
		}
	})
}

func TestUnhealthyPodsAddReplicasOnlyUpToALimit(t *testing.T) {
	testMinimum(t, 2, 20, function.KindDeployment, func(t *testing.T, c *cluster, _ *Autoscaler) {
		c.setUnhealthy("f-1", "f-2", "f-3", "f-4", "f-5", "f-6")
		wait(time.Hour)
		if c.written() != "2>3" {
			t.Errorf("wrote %q", c.written())
		}
	})
}

// A StatefulSet would delete its last pod, which may be the one that works.
func TestUnhealthyPodGoesWhenFewerAreNeeded(t *testing.T) {
	for kind, want := range map[string]string{function.KindDeployment: "2>1", function.KindStatefulSet: ""} {
		testMinimum(t, 2, 2, kind, func(t *testing.T, c *cluster, _ *Autoscaler) {
			c.setUnhealthy("f-0")
			wait(2 * time.Minute)
			c.fn.Spec.Min = 1
			c.setReplicas(2)
			wait(2 * time.Minute)
			if c.written() != want || c.busy[strings.Count(want, ">")]["f-0"] != function.DeletionCostStopFirst {
				t.Errorf("%s: wrote %q, and protected %v", kind, c.written(), c.busy)
			}
		})
	}
}

func TestExtraReplicaForAnUnhealthyPodObeysALowerMaximum(t *testing.T) {
	testMinimum(t, 2, 3, function.KindDeployment, func(t *testing.T, c *cluster, _ *Autoscaler) {
		c.setUnhealthy("f-0")
		wait(3 * TickInterval)
		c.fn.Spec.Max = 2
		c.setReplicas(c.replicas())
		wait(3 * TickInterval)
		if c.written() != "2>3 3>2" {
			t.Errorf("wrote %q", c.written())
		}
	})
}

func TestFailedMarkOfAnUnhealthyPodIsWrittenAgain(t *testing.T) {
	// A write that has failed may still have reached a pod, so the mark must also go if the pod recovers meanwhile.
	for _, recovers := range []bool{false, true} {
		testMinimum(t, 2, 2, function.KindDeployment, func(t *testing.T, c *cluster, _ *Autoscaler) {
			answerWith := func(err error) (writes []map[string]int) {
				c.mu.Lock()
				c.protectErr = err
				c.busy = nil
				c.mu.Unlock()
				wait(time.Minute)
				c.mu.Lock()
				defer c.mu.Unlock()
				return c.busy
			}
			c.setUnhealthy("f-0")
			if n := len(answerWith(errors.New("timeout"))); n < 2 || n > 15 {
				t.Errorf("%d attempts in a minute", n)
			}
			want := function.DeletionCostStopFirst
			if recovers {
				c.setUnhealthy()
				want = 0
			}
			if writes := answerWith(nil); len(writes) != 1 || writes[0]["f-0"] != want {
				t.Errorf("wrote %v, want the cost %d once", writes, want)
			}
		})
	}
}
