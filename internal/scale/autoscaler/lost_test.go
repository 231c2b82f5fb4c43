package autoscaler

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// loseNode makes the pod f-0 unreachable. mark is what the provider knows of it.
func (c *cluster) loseNode(status fleet.PodStatus, mark func(*function.Pod)) {
	c.mu.Lock()
	c.pods["f-0"] = nil
	c.change = func(p *function.Pod) *fleet.PodStatus {
		if p.Name != "f-0" {
			return nil
		}
		mark(p)
		return &status
	}
	c.mu.Unlock()
	c.setReplicas(c.replicas())
}

func (c *cluster) healNode() {
	c.mu.Lock()
	c.pods["f-0"], c.change = &scrape.Counters{MaxInflight: 10}, nil
	c.mu.Unlock()
	c.setReplicas(c.replicas())
}

func (c *cluster) setWaiting(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Waiting: n}}
	c.waitingSince = time.Now()
}

var unreachable = fleet.PodStatus{Kind: fleet.KindWatchdog}

func onSilentNode(p *function.Pod) { p.Ready, p.UnreachableNode = false, "node3" }

func TestLostPodIsReplaced(t *testing.T) {
	const extra, none = "2 replicas, 1 of them extra because the node node3 is silent", "the node node3 is silent; no extra replica, because "
	same := func(*function.Function) {}
	for name, row := range map[string]struct {
		change           func(*function.Function)
		status           fleet.PodStatus
		mark             func(*function.Pod)
		waiting          int
		written, summary string
	}{
		"running":        {same, unreachable, onSilentNode, 0, "1>2", extra},
		"pending":        {same, fleet.PodStatus{}, func(p *function.Pod) { onSilentNode(p); p.Pending = true }, 1, "1>2", extra},
		"only unready":   {same, unreachable, func(p *function.Pod) { p.Ready = false }, 0, "", "keeps 1 replica"},
		"still serves":   {same, fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog}, onSilentNode, 0, "", "keeps 1 replica"},
		"at its maximum": {func(f *function.Function) { f.Spec.Max = 1 }, unreachable, onSilentNode, 50, "", none + "the maximum is 1"},
		"exclusive":      {func(f *function.Function) { f.Exclusive = true }, unreachable, onSilentNode, 50, "", none + "the old one"},
		"not yet marked": {func(f *function.Function) { f.Exclusive = true }, unreachable, func(*function.Pod) {}, 50, "", "keeps 1 replica"},
		"HPA":            {func(f *function.Function) { f.ExternallyScaled = true }, unreachable, onSilentNode, 50, "", none + "another autoscaler"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, capacitySpec(), 1)
				row.change(&c.fn)
				c.loseNode(row.status, row.mark)
				c.setWaiting(row.waiting)
				c.run(func(a *Autoscaler) {
					for _, after := range []time.Duration{2 * TickInterval, 5 * time.Minute} {
						wait(after)
						if got := explain(a, c).Summary; c.written() != row.written || !strings.HasPrefix(got, row.summary) {
							t.Fatalf("after %s: wrote %q: %s", after, c.written(), got)
						}
					}
				})
			})
		})
	}
}

// Panic mode must not keep the extra pod, or a node that comes and goes would add one each time.
func TestExtraPodGoesWhenTheNodeReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.run(func(*Autoscaler) {
			for range 3 {
				c.loseNode(unreachable, onSilentNode)
				wait(3 * TickInterval)
				c.mu.Lock()
				c.pods["f-1"].InFlight = 1
				c.mu.Unlock()
				c.healNode()
				wait(3 * TickInterval)
			}
		})
		if c.written() != "1>2 2>1 1>2 2>1 1>2 2>1" || c.busy[0]["f-1"] != 1 {
			t.Errorf("wrote %s, and protected %v", c.written(), c.busy)
		}
	})
}

func TestScalingDownBesideALostPod(t *testing.T) {
	exclusive := func(f *function.Function) { f.Exclusive = true }
	for name, row := range map[string]struct {
		change     func(*function.Function)
		status     fleet.PodStatus
		from, want int
	}{
		"one working pod stays": {func(f *function.Function) { f.Spec.ScaleToZero = false }, unreachable, 4, 2},
		"idle":                  {func(*function.Function) {}, unreachable, 1, 0},
		"idle at its maximum":   {func(f *function.Function) { f.Spec.Max = 1 }, unreachable, 1, 0},
		"may lack a fwatchdog":  {func(f *function.Function) { f.Spec.Max = 1 }, fleet.PodStatus{}, 1, 1},
		"exclusive":             {exclusive, fleet.PodStatus{Kind: fleet.KindNoWatchdog}, 2, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, zeroSpec(), row.from)
				row.change(&c.fn)
				c.loseNode(row.status, onSilentNode)
				c.run(func(a *Autoscaler) {
					wait(2 * time.Minute)
					if c.replicas() != row.want {
						t.Errorf("wrote %q: %s", c.written(), explain(a, c).Why)
					}
				})
			})
		})
	}
}

func TestLostObserverDoesNotPreventZero(t *testing.T) {
	testObserved(t, zeroSpec(), 0, func(t *testing.T, c *observedCluster) {
		c.cluster.mu.Lock()
		c.observe = func(pod string, _ *scrape.ObserverMetrics) error {
			return map[string]error{"f-0": context.DeadlineExceeded}[pod]
		}
		c.cluster.mu.Unlock()
		c.pod = func(p *function.Pod) {
			if p.Name == "f-0" {
				onSilentNode(p)
				p.Observer.ApplicationRuns = true
			}
		}
		c.resize(1)
		wait(2 * time.Minute)
		if c.replicas() != 0 || len(c.events) != 2 || c.events[0].To != 2 {
			t.Errorf("%d replicas, Events %+v", c.replicas(), c.events)
		}
	})
}
