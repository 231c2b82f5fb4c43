package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// putDependent adds shop, which depends on the cluster's function and is never scaled.
func (c *cluster) putDependent(fn function.Function) {
	fn.Ref, fn.Spec, fn.ExternallyScaled = function.Ref{Name: "shop", Namespace: "ns"}, capacitySpec(), true
	fn.Spec.DependsOn = []function.Ref{c.fn.Ref}
	c.fleet.Put(&fn)
}

func TestDependencyRunsWhileItsDependentIsAwake(t *testing.T) {
	pod, stopping := []function.Pod{{UID: "1"}}, []function.Pod{{UID: "1", Stopping: true}}
	for name, tc := range map[string]struct {
		dependent          function.Function
		replicas, requests int
		cycle              bool
		writes, summary    string
	}{
		"running":          {dependent: function.Function{Replicas: 1, Pods: pod}, replicas: 1, summary: "1 replica, needed by shop.ns"},
		"starting":         {dependent: function.Function{Replicas: 1}, writes: "0>1", summary: "1 replica, needed by shop.ns"},
		"stopping":         {dependent: function.Function{Pods: stopping}, replicas: 1, summary: "1 replica, needed by shop.ns, which is stopping"},
		"stopping at zero": {dependent: function.Function{Pods: stopping}},
		"hibernating":      {dependent: function.Function{Replicas: 1, Pods: pod, Hibernation: function.Hibernation{Replicas: 1}}, replicas: 1, writes: "1>0"},
		"idle URL":         {dependent: function.Function{Replicas: 1, Pods: pod, Fixed: true}, replicas: 1, writes: "1>0"},
		"busy URL":         {dependent: function.Function{Replicas: 1, Pods: pod, Fixed: true}, replicas: 1, requests: 1},
		"end of a cycle":   {dependent: function.Function{Replicas: 1, Pods: pod}, replicas: 1, cycle: true, writes: "1>0"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				spec := zeroSpec()
				if tc.cycle {
					spec.DependsOn = []function.Ref{{Name: "shop", Namespace: "ns"}}
				}
				c := newCluster(t, spec, tc.replicas)
				c.report.Functions = []fleet.Demand{{Function: "shop.ns", Running: tc.requests}}
				c.putDependent(tc.dependent)
				c.run(func(a *Autoscaler) {
					wait(3 * time.Minute)
					if got := explain(a, c).Summary; c.written() != tc.writes || tc.summary != "" && got != tc.summary {
						t.Errorf("wrote %q: %s; want %q: %s", c.written(), got, tc.writes, tc.summary)
					}
					c.putDependent(function.Function{})
					if wait(TickInterval); c.replicas() != 0 {
						t.Errorf("after the end of its dependent: %s", explain(a, c).Summary)
					}
				})
			})
		})
	}
}

func TestDependentThatStopsWakesNoSleeper(t *testing.T) {
	for _, tc := range []struct{ wakes, hibernates, want bool }{{true, true, true}, {false, false, true}, {false, true, false}} {
		c := newCluster(t, zeroSpec(), 1)
		c.fn.Replicas, c.fn.Hibernation.After = 1, time.Minute
		if tc.hibernates {
			c.fn.Hibernation.Replicas = 1
		}
		c.setReplicas(1)
		New(Config{Provider: c}).writer.KeepAwake(t.Context(), time.Now(), c.entry(), policy.Dependents{Count: 1, Wakes: tc.wakes}, &policy.State{})
		if (c.wakes.Load() > 0) != tc.want {
			t.Errorf("%+v: %d wake-ups", tc, c.wakes.Load())
		}
	}
}
