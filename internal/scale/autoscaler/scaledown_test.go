package autoscaler

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// callCluster is a workload whose pods run asynchronous calls, in steps of a second. Its controller and
// its gateway see each write one step late.
type callCluster struct {
	*cluster
	a        *Autoscaler
	now      time.Time
	random   *rand.Rand
	live     []function.Pod
	calls    map[string][]time.Time // their ends, by pod
	counters scrape.Counters
	longest  float64
	cut      int
	slots    int

	forbidden         bool
	marks, seenMarks  []string
	costs, seenCosts  map[string]int
	inFlightIntegrals map[string]float64
}

func newCallCluster(t *testing.T, kind string, pods int, seed uint64) *callCluster {
	c := &callCluster{cluster: newCluster(t, capacitySpec(), 0), now: time.Now(), random: rand.New(rand.NewPCG(seed, 1)),
		calls: map[string][]time.Time{}, inFlightIntegrals: map[string]float64{}, longest: 1}
	c.fn.Kind, c.fn.Spec.Max = kind, pods
	c.a = New(Config{Fleet: c.fleet, Provider: c, Counters: c, LocalDemand: c.demand, DrainPods: c.drainPods,
		Now: func() time.Time { return c.now }, Log: slog.New(slog.DiscardHandler)})
	_ = c.Scale(t.Context(), c.fn.Ref, pods, "")
	return c
}

func (c *callCluster) Scale(_ context.Context, _ function.Ref, replicas int, _ string) error {
	for i := 0; len(c.live) < replicas; i++ {
		if name := fmt.Sprint("f-", i); !slices.ContainsFunc(c.live, func(p function.Pod) bool { return p.Name == name }) {
			c.live = append(c.live, function.Pod{Name: name, UID: name, MetricsAddr: name, Ready: true, GracePeriod: time.Minute, StopTime: time.Minute})
		}
	}
	if c.fn.Kind == function.KindDeployment {
		c.random.Shuffle(len(c.live), func(i, j int) { c.live[i], c.live[j] = c.live[j], c.live[i] })
		slices.SortStableFunc(c.live, func(a, b function.Pod) int { return c.seenCosts[b.Name] - c.seenCosts[a.Name] })
	}
	for _, p := range c.live[replicas:] {
		c.cut += len(c.calls[p.Name])
		delete(c.calls, p.Name)
		c.marks = slices.DeleteFunc(c.marks, func(name string) bool { return name == p.Name })
	}
	c.live = c.live[:replicas]
	return nil
}

func (c *callCluster) ProtectPods(_ context.Context, _ function.Ref, costs map[string]int) error {
	c.costs = maps.Clone(costs)
	return nil
}

func (c *callCluster) drainPods(_ context.Context, _ function.Ref, names []string) error {
	if c.forbidden {
		return function.ErrForbidden
	}
	c.marks = slices.Clone(names)
	return nil
}

func (c *callCluster) Read(_ context.Context, p *fleet.Pod) (scrape.Counters, error) {
	n := c.counters
	n.At, n.InFlight, n.InFlightSeconds = c.now, float64(len(c.calls[p.Info().Name])), c.inFlightIntegrals[p.Info().Name]
	return n, nil
}

func (c *callCluster) demand() fleet.DemandReport {
	d := fleet.Demand{Function: c.fn.Ref.String(), LongestCallSeconds: c.longest, Pods: map[string]fleet.PodDemand{}}
	for name, ends := range c.calls {
		d.Pods[name] = fleet.PodDemand{UID: name, Running: len(ends), AsyncCalls: len(ends)}
	}
	return fleet.DemandReport{Gateway: "own", Now: c.now, Functions: []fleet.Demand{d}}
}

func (c *callCluster) call(pod string, seconds int) {
	c.calls[pod] = append(c.calls[pod], c.now.Add(time.Duration(seconds)*time.Second))
}

func (c *callCluster) callEach(seconds int) {
	for _, p := range c.live {
		c.call(p.Name, seconds)
	}
}

func (c *callCluster) callAny(seconds int) {
	open := slices.DeleteFunc(slices.Clone(c.live), func(p function.Pod) bool { return slices.Contains(c.seenMarks, p.Name) })
	c.call(open[c.random.IntN(len(open))].Name, seconds)
}

func (c *callCluster) step(seconds int) {
	for range seconds {
		c.now, c.seenMarks, c.seenCosts = c.now.Add(time.Second), slices.Clone(c.marks), c.costs
		fn := c.fn
		fn.Replicas, fn.Pods = len(c.live), slices.Clone(c.live)
		for i, p := range fn.Pods {
			fn.Pods[i].Draining = slices.Contains(c.marks, p.Name)
			c.inFlightIntegrals[p.Name] += float64(len(c.calls[p.Name]))
			c.calls[p.Name] = slices.DeleteFunc(c.calls[p.Name], c.now.After)
		}
		c.fleet.Put(&fn)
		for _, p := range c.entry().Pods() {
			p.SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true, MaxInflight: c.slots})
		}
		c.a.EvaluateAndWait(c.t.Context(), c.entry(), true)
	}
}

func (c *callCluster) expect(replicas, marks, cut int) {
	c.t.Helper()
	if len(c.live) != replicas || len(c.marks) != marks || c.cut != cut {
		c.t.Fatalf("%d replicas, marks %v, %d cut calls; want %d, %d and %d: %s", len(c.live), c.marks, c.cut, replicas, marks, cut, explain(c.a, c.cluster).Why)
	}
}

//test:slow
//test:simulation
func TestScaleDownCutsNoCall(t *testing.T) {
	for _, kind := range []string{function.KindDeployment, function.KindStatefulSet} {
		for seed := range uint64(20) {
			c := newCallCluster(t, kind, 12, seed)
			c.callEach(200)
			for range 90 { // about eight calls at a time, for two or three pods
				c.callAny(10 + c.random.IntN(150))
				c.step(10)
			}
			if len(c.live) > 4 || c.cut > 0 {
				t.Fatalf("%s, seed %d: %d replicas, %d cut calls", kind, seed, len(c.live), c.cut)
			}
			c.step(300)
			c.expect(1, 0, 0)
		}
	}
}

func TestBurstGetsDrainingPodsBack(t *testing.T) {
	c := newCallCluster(t, function.KindDeployment, 4, 0)
	c.callEach(1000)
	c.step(100)
	c.expect(4, 2, 0)
	if e := explain(c.a, c.cluster); e.Summary != "keeps 4 replicas because asynchronous calls must finish first" || e.Reason != "calls" {
		t.Errorf("%+v", e)
	}
	for range 16 {
		c.callAny(10)
	}
	c.step(1)
	c.expect(4, 0, 0)
}

func TestStoppedFunctionFinishesItsCalls(t *testing.T) {
	c := newCallCluster(t, function.KindDeployment, 3, 0)
	c.call("f-1", 100)
	c.fn.Spec.Stopped = true
	c.step(5)
	c.expect(1, 1, 0)
	c.step(100)
	c.expect(0, 0, 0)
}

func TestShutdownTimeoutLimitsTheWaitForCalls(t *testing.T) {
	c := newCallCluster(t, function.KindDeployment, 1, 0)
	c.callEach(100)
	c.counters, c.fn.Spec.Stopped = scrape.Counters{CallDrainSeconds: 10, ByShutdownTimeout: true}, true
	c.step(1)
	c.expect(0, 0, 1)
}

func TestScaleDownWaitsIfItCannotChooseThePods(t *testing.T) {
	for name, change := range map[string]func(*callCluster){
		"rollout":       func(c *callCluster) { c.live[0].Controller = "new" },
		"no permission": func(c *callCluster) { c.forbidden = true },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCallCluster(t, function.KindDeployment, 2, 0)
			change(c)
			c.call("f-1", 200)
			c.step(199)
			c.expect(2, 0, 0)
			c.step(5)
			c.expect(1, 0, 0)
		})
	}
}

func TestStatusNamesTheSettingForLongCalls(t *testing.T) {
	for _, test := range []struct {
		kind      string
		stackFile bool
		counters  scrape.Counters
		longest   float64
		setting   string
	}{
		{function.KindDeployment, false, scrape.Counters{CallDrainSeconds: 55}, 54, ""},
		{function.KindDeployment, false, scrape.Counters{CallDrainSeconds: 55}, 56, "terminationGracePeriodSeconds"},
		{function.KindDeployment, false, scrape.Counters{}, 61, "terminationGracePeriodSeconds"},
		{function.KindDeployment, true, scrape.Counters{CallDrainSeconds: 55}, 56, "shutdown_timeout in the stack file"},
		{function.KindDeployment, false, scrape.Counters{CallDrainSeconds: 9, ByShutdownTimeout: true}, 10, "shutdown_timeout and terminationGracePeriodSeconds"},
		{function.KindProcess, false, scrape.Counters{}, 3000, ""},
		{function.KindProcess, false, scrape.Counters{CallDrainSeconds: 9, ByShutdownTimeout: true}, 10, "shutdown_timeout"},
	} {
		c := newCallCluster(t, test.kind, 1, 0)
		c.fn.FromStackFile, c.counters, c.longest = test.stackFile, test.counters, test.longest
		c.step(3)
		summary := explain(c.a, c.cluster).Summary
		if _, named, _ := strings.Cut(summary, "long calls need a higher "); named != test.setting || (len(c.events) == 1) != (named != "") {
			t.Errorf("%+v: %q, Events %v", test, summary, c.events)
		}
	}
}

func TestStatusNamesTheSettingForUpdatesOfWeir(t *testing.T) {
	for longest, want := range map[float64]string{59: "", 61: "shutdownTimeout"} {
		c := newCallCluster(t, function.KindProcess, 1, 0)
		c.a.reconfigure(func(cfg *Config) { cfg.CallDrainTime, cfg.CallDrainSetting = time.Minute, "shutdownTimeout" })
		c.counters, c.longest = scrape.Counters{}, longest
		c.step(3)
		if _, named, _ := strings.Cut(explain(c.a, c.cluster).Summary, "long calls need a higher "); named != want {
			t.Errorf("a call of %v s: got %q, want %q", longest, named, want)
		}
	}
}

// sparePods is an old version that needs so many replicas beyond the pods that it is to keep.
type sparePods int

func (n sparePods) FewestReplicas(pods int) int { return pods + int(n) }

func TestScaleDownKeepsTheOldPodsThatAreNeeded(t *testing.T) {
	// The autoscaler reads a sample of the pods, so each must have the same load. Any number up to 8 divides a share.
	const share, target = 840, 1000
	for name, test := range map[string]struct{ shares, min, max, want int }{
		"load":                  {shares: 3, min: 1, max: 8, want: 5},
		"load at the minimum":   {shares: 3, min: 3, max: 8, want: 5},
		"minimum without load":  {shares: 0, min: 4, max: 8, want: 4},
		"load over the maximum": {shares: 6, min: 1, max: 4, want: 4},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCallCluster(t, function.KindDeployment, 8, 0)
			c.fn.OldVersion, c.longest = sparePods(2), 0
			c.fn.Spec.Min, c.fn.Spec.Max, c.fn.Spec.Target, c.fn.Spec.Proportion = test.min, test.max, target, 1
			for range 300 {
				clear(c.calls) // a reduction may take any pod, so the load moves to those that are left
				for range test.shares * share / len(c.live) {
					c.callEach(minute)
				}
				c.step(1)
			}
			if len(c.live) != test.want {
				t.Errorf("%d pods, want %d: %s", len(c.live), test.want, explain(c.a, c.cluster).Summary)
			}
		})
	}
}

func TestScaleDownKeepsTheOldVersion(t *testing.T) {
	c := newCallCluster(t, function.KindDeployment, 4, 0)
	c.fn.OldVersion, c.longest = sparePods(2), 0
	c.step(300)
	if summary := explain(c.a, c.cluster).Summary; len(c.live) != 3 || !strings.Contains(summary, "needed pods of the old version") {
		t.Errorf("%d pods: %s", len(c.live), summary)
	}
	c.fn.Spec.Stopped = true
	c.step(3)
	if len(c.live) != 0 {
		t.Errorf("%d pods during a pause", len(c.live))
	}
}
