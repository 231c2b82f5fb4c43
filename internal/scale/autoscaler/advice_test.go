package autoscaler

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

const computing = "its processes use 97 % of a processor"

// setWork sets the BusyReason of the first n pods, and clears that of the others.
func (c *cluster) setWork(n int) {
	fn := *c.entry().Function()
	fn.Pods = slices.Clone(fn.Pods)
	for i := range fn.Pods {
		if fn.Pods[i].BusyReason = ""; i < n {
			fn.Pods[i].BusyReason = computing
		}
	}
	c.fleet.Put(&fn)
}

// told returns the messages of the events with a reason.
func (c *cluster) told(reason string) (messages []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.events {
		if e.Reason == reason {
			messages = append(messages, e.Message)
		}
	}
	return messages
}

func TestWorkKeepsFunctionAwake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		c.fn.BusyAdvice = "Turn it off"
		c.setReplicas(1)
		c.run(func(a *Autoscaler) {
			c.setWork(1)
			if wait(50 * time.Second); len(c.told("KeptAwake")) > 0 {
				t.Error("the work is logged before the idle time has passed")
			}
			for range 5 { // work that comes and goes is logged once
				wait(50 * time.Second)
				c.setWork(0)
				wait(10 * time.Second)
				c.setWork(1)
			}
			wait(10 * time.Second)
			e, told := explain(a, c), c.told("KeptAwake")
			if c.replicas() != 1 || !strings.Contains(e.Summary, computing) || !strings.Contains(e.KeptAwake, computing+". Turn it off") {
				t.Errorf("got %d replicas and %+v", c.replicas(), e)
			}
			if len(told) != 1 || !strings.Contains(told[0], computing+". Turn it off") {
				t.Errorf("got the events %q, want one with cause and advice", told)
			}
			c.setWork(0)
			if wait(58 * time.Second); c.replicas() != 1 {
				t.Error("the idle time has begun before the end of the work")
			}
			if wait(4 * time.Second); c.replicas() != 0 {
				t.Error("the function still runs after the idle time")
			}
		})
	})
}

func TestScalingDownKeepsWorkingReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 2)
		c.setWork(2)
		c.run(func(a *Autoscaler) {
			if wait(5 * time.Minute); c.replicas() != 2 || !strings.Contains(explain(a, c).Summary, computing) {
				t.Errorf("got %+v, want 2 replicas and the cause", explain(a, c))
			}
			c.setWork(1)
			if wait(2 * time.Second); c.replicas() != 1 {
				t.Errorf("got %d replicas, want 1", c.replicas())
			}
		})
	})
}

func TestMaxAdviceIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.fn.Spec.Max, c.fn.MaxAdvice = 1, "allow more"
		c.setReplicas(1)
		c.run(func(*Autoscaler) {
			for _, step := range []struct{ load, told int }{{4, 0}, {20, 1}, {0, 1}, {20, 1}} {
				c.setLoad(float64(step.load))
				if wait(2 * time.Minute); len(c.told("MaxReached")) != step.told {
					t.Errorf("at the load %d: got %q, want %d events", step.load, c.told("MaxReached"), step.told)
				}
			}
		})
	})
}

func TestOwnReplicasNameTheSettingThatLiftsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Min = 3
		spec.Max = 3
		c := newCluster(t, spec, 0)
		c.fn.MaxAdvice = "Set weir/max."
		c.setReplicas(3)
		c.run(func(a *Autoscaler) {
			for _, load := range []float64{0, 20} {
				c.setLoad(load)
				wait(2 * time.Minute)
				if e := explain(a, c); !slices.Contains(e.Facts, policy.SummaryRow{Label: "Copies", Text: c.fn.MaxAdvice}) {
					t.Errorf("at a load of %v: %s, %v", load, e.Summary, e.Facts)
				}
			}
		})
		if told := c.told("MaxReached"); c.written() != "" || len(told) != 1 || !strings.Contains(told[0], "3 copies") {
			t.Errorf("wrote %q, and warned %q", c.written(), told)
		}
	})
}
