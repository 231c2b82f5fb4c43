package autoscaler

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// busyCluster is a Deployment whose pods have another number of requests at each step. It counts the
// writes to pods, and checks that those with the fewest requests go.
type busyCluster struct {
	*callCluster
	requests  map[string]int
	lastStart time.Time
	patches   int
	patchTime time.Duration
}

func newBusyCluster(t *testing.T, pods int) *busyCluster {
	c := &busyCluster{callCluster: newCallCluster(t, function.KindDeployment, pods, 0), requests: map[string]int{}}
	c.a.reconfigure(func(cfg *Config) { cfg.Provider, cfg.Counters = c, c })
	c.longest = 0
	return c
}

func (c *busyCluster) Read(_ context.Context, p *fleet.Pod) (scrape.Counters, error) {
	return scrape.Counters{At: c.now, InFlight: float64(c.requests[p.Info().Name]), LastStart: c.lastStart}, nil
}

func (c *busyCluster) ProtectPods(ctx context.Context, ref function.Ref, costs map[string]int) error {
	for _, p := range c.live {
		if costs[p.Name] != c.costs[p.Name] {
			c.patches++
			c.now = c.now.Add(c.patchTime)
		}
	}
	return c.callCluster.ProtectPods(ctx, ref, costs)
}

func (c *busyCluster) Scale(_ context.Context, _ function.Ref, replicas int, _ string) error {
	slices.SortStableFunc(c.live, func(a, b function.Pod) int { return c.costs[b.Name] - c.costs[a.Name] })
	for _, stays := range c.live[:replicas] {
		if c.requests[stays.Name] > 0 && c.costs[stays.Name] <= 0 {
			c.t.Fatalf("the busy pod %s is not protected", stays.Name)
		}
		for _, goes := range c.live[replicas:] {
			if c.requests[goes.Name] > c.requests[stays.Name] {
				c.t.Fatalf("%s goes before %s: %v", goes.Name, stays.Name, c.requests)
			}
		}
	}
	c.live = c.live[:replicas]
	return nil
}

func (c *busyCluster) shrinkTo(replicas, mostRequests int) {
	c.t.Helper()
	c.fn.Spec.Min, c.fn.Spec.Max = replicas, replicas
	for range 30 {
		for _, p := range c.live {
			c.requests[p.Name] = c.random.IntN(mostRequests + 1)
		}
		if mostRequests > 0 {
			c.lastStart = c.now
		}
		c.step(1)
		if len(c.live) == replicas {
			return
		}
	}
	c.t.Fatalf("%d replicas, want %d", len(c.live), replicas)
}

func TestScaleDownWritesToFewPods(t *testing.T) {
	for _, mostRequests := range []int{1, 50} {
		c := newBusyCluster(t, 100)
		for replicas := 98; replicas >= 60; replicas -= 2 {
			c.shrinkTo(replicas, mostRequests)
		}
		if c.patches > 4*40 {
			t.Errorf("up to %d requests in a pod: %d writes to remove 40 pods", mostRequests, c.patches)
		}
		c.step(15)
		c.shrinkTo(59, 0)
		if len(c.costs) > 0 {
			t.Errorf("idle pods are still protected: %v", c.costs)
		}
	}
}

func TestLargeScaleDownEndsAlthoughWritesAreSlow(t *testing.T) {
	c := newBusyCluster(t, 100)
	c.patchTime = time.Second / 8
	c.shrinkTo(50, 50)
	if c.patches > 100+4*50 {
		t.Errorf("%d writes to remove 50 of 100 pods", c.patches)
	}
}

// Another autoscaler or a user may remove further pods by the costs that weir has left.
func TestBusierPodsStaySafer(t *testing.T) {
	for name, row := range map[string]struct {
		pods       int
		requestAge time.Duration
	}{"few pods": {4, 0}, "long requests": {20, time.Minute}} {
		c := newBusyCluster(t, row.pods)
		c.requests, c.lastStart = map[string]int{"f-0": 90, "f-1": 1}, c.now.Add(-row.requestAge)
		c.fn.Spec.Min, c.fn.Spec.Max = row.pods-1, row.pods-1
		c.step(1)
		if c.costs["f-0"] <= c.costs["f-1"] {
			t.Errorf("%s: costs %v", name, c.costs)
		}
	}
}

func TestYoungestOfEquallyBusyPodsGoes(t *testing.T) {
	c := newBusyCluster(t, 10)
	for i, p := range c.live {
		c.requests[p.Name], c.live[i].Created = 1, c.now.Add(-time.Hour)
	}
	c.live[5].Created, c.lastStart = c.now, c.now
	youngest := c.live[5].Name
	c.fn.Spec.Min, c.fn.Spec.Max = 9, 9
	c.step(1)
	if slices.ContainsFunc(c.live, func(p function.Pod) bool { return p.Name == youngest }) {
		t.Errorf("%s stays: %v", youngest, c.costs)
	}
}

// slowPatch is longer than a reduction may take.
const slowPatch = 3 * time.Second

func TestScaleDownEndsAlthoughEachWriteOutlastsAReduction(t *testing.T) {
	c := newBusyCluster(t, 40)
	c.patchTime = slowPatch
	c.shrinkTo(4, 5000)
}

func TestScaleDownRegainsItsSpeedAfterSlowWrites(t *testing.T) {
	c := newBusyCluster(t, 100)
	c.requests["f-0"], c.patchTime = 1, slowPatch
	c.fn.Spec.Min, c.fn.Spec.Max = 99, 99
	c.step(1)
	c.patchTime = 0
	c.shrinkTo(10, 50)
}

// timedCluster takes time for each write to a pod, and stops at the timeout.
type timedCluster struct{ *busyCluster }

func (c timedCluster) ProtectPods(ctx context.Context, _ function.Ref, costs map[string]int) error {
	for _, p := range c.live {
		if costs[p.Name] != c.costs[p.Name] && ctx.Err() == nil {
			time.Sleep(1250 * time.Millisecond) // eight fit into the timeout of a write
			c.costs[p.Name] = costs[p.Name]
		}
	}
	return ctx.Err()
}

func TestScaleDownTakesSmallerStepsAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newBusyCluster(t, 20)
		c.a.reconfigure(func(cfg *Config) { cfg.Provider = timedCluster{c} })
		c.costs = map[string]int{}
		c.shrinkTo(10, 5000)
	})
}
