package autoscaler

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// neighbors adds idle functions with one pod each to a cluster. Reading and scaling them takes time.
type neighbors struct {
	*cluster
	readTime, writeTime time.Duration
	protectTime         time.Duration
	readAt              sync.Map // by name
}

func (n *neighbors) Read(ctx context.Context, p *fleet.Pod) (scrape.Counters, error) {
	if !strings.HasPrefix(p.Info().Name, "neighbor") {
		return n.cluster.Read(ctx, p)
	}
	time.Sleep(n.readTime)
	n.readAt.Store(p.Info().Name, time.Now())
	return scrape.Counters{At: time.Now()}, nil
}

func (n *neighbors) Scale(ctx context.Context, ref function.Ref, replicas int, version string) error {
	if ref == n.fn.Ref {
		return n.cluster.Scale(ctx, ref, replicas, version)
	}
	fn := *n.fleet.Get(ref).Function()
	if at, _ := n.readAt.Load(ref.Name); time.Since(at.(time.Time)) > 2*time.Second && !fn.Spec.Stopped {
		n.t.Errorf("%s is reduced %v after it was read", ref, time.Since(at.(time.Time)))
	}
	time.Sleep(n.writeTime)
	fn.Replicas, fn.Pods = replicas, nil
	n.fleet.Put(&fn)
	return nil
}

func (n *neighbors) ProtectPods(context.Context, function.Ref, map[string]int) error {
	time.Sleep(n.protectTime)
	return nil
}

// start adds the functions, and runs an Autoscaler until the test ends.
func (n *neighbors) start(count int, stopped bool) {
	for i := range count {
		fn, name := n.fn, fmt.Sprint("neighbor", i)
		fn.Name, fn.Replicas, fn.Pods = name, 1, []function.Pod{{Name: name, UID: name, MetricsAddr: name, Ready: true}}
		fn.Spec.ScaleToZero, fn.Spec.ZeroAfter, fn.Spec.Stopped = true, 5*time.Second, stopped
		n.fleet.Put(&fn)
		n.fleet.Get(fn.Ref).Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true})
	}
	a := New(Config{Fleet: n.fleet, Provider: n, Counters: n, LocalDemand: n.localDemand, Log: slog.New(slog.DiscardHandler)})
	var running sync.WaitGroup
	running.Go(func() { _ = a.Run(n.t.Context()) })
	n.t.Cleanup(running.Wait)
}

func (n *neighbors) expectAtZero(want int) {
	n.t.Helper()
	got := 0
	for e := range n.fleet.All() {
		if e.Function().Replicas == 0 {
			got++
		}
	}
	if got != want {
		n.t.Errorf("%d functions are at zero, want %d", got, want)
	}
}

func (n *neighbors) expectScaleUpInNextTick() {
	n.t.Helper()
	before := n.replicas()
	n.setLoad(1000)
	wait(TickInterval)
	if n.replicas() <= before {
		n.t.Error("no scale-up in the tick after a burst")
	}
}

func TestManyReductionsStayFreshAndDelayNoScaleUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &neighbors{cluster: newCluster(t, capacitySpec(), 1), writeTime: time.Second}
		n.start(200, false)
		wait(8500 * time.Millisecond)
		n.expectScaleUpInNextTick()
		wait(15 * time.Second)
		n.expectAtZero(200)
	})
}

func TestSilentPodsDelayNoOtherFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &neighbors{cluster: newCluster(t, capacitySpec(), 1), readTime: 3 * time.Second}
		n.start(500, false)
		wait(1500 * time.Millisecond)
		n.expectScaleUpInNextTick()
	})
}

func TestReductionsThatAlwaysExpireAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &neighbors{cluster: newCluster(t, capacitySpec(), 1), protectTime: 2500 * time.Millisecond}
		n.start(1, false)
		wait(time.Minute)
		n.expectAtZero(0)
		if len(n.events) != 1 || n.events[0].Reason != "ScalingFailed" {
			t.Errorf("Events: %+v", n.events)
		}
	})
}

func TestSlowPodsOnlyDelayAScaleDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &neighbors{cluster: newCluster(t, capacitySpec(), 1), readTime: 2500 * time.Millisecond}
		n.start(1, false)
		wait(15 * time.Second)
		n.expectAtZero(0)
		wait(15 * time.Second)
		n.expectAtZero(1)
	})
}

func TestSlowPodsDoNotPreventAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &neighbors{cluster: newCluster(t, capacitySpec(), 1), readTime: 3 * time.Second}
		n.start(1, true)
		wait(5 * time.Second)
		n.expectAtZero(1)
	})
}
