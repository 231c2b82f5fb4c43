package autoscaler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// cluster is a provider of one function whose pods start immediately. Tests run it
// in a synctest bubble.
type cluster struct {
	onProtect  func() // called by ProtectPods; may be nil
	protectErr error  // returned by ProtectPods

	t     *testing.T
	fleet *fleet.Fleet
	fn    function.Function
	wakes atomic.Int32

	mu      sync.Mutex
	pods    map[string]*scrape.Counters // by name; nil if the pod cannot be read
	reads   map[string]int
	report  fleet.DemandReport
	writes  []string // "1>2"
	events  []function.Event
	busy    []map[string]int                                              // arguments of ProtectPods
	scale   func(ctx context.Context, replicas int, version string) error // returns the error of a write; may be nil
	backlog func(function.Ref) fleet.Backlog
	version int
	// change, if set, changes what the provider knows of a pod. It returns the pod's status, or nil for the usual one.
	change func(*function.Pod) *fleet.PodStatus
	// waitingSince, if set, is since when the requests of report have waited.
	waitingSince time.Time
	leading      atomic.Bool
}

func newCluster(t *testing.T, spec function.Spec, pods int) *cluster {
	c := &cluster{t: t, fleet: fleet.New(fleet.Config{}), pods: map[string]*scrape.Counters{}, reads: map[string]int{}}
	c.leading.Store(true)
	c.report.Gateway = "own"
	c.fn = function.Function{Ref: function.Ref{Name: "f", Namespace: "ns"}, Kind: function.KindDeployment, Spec: spec, Created: time.Now()}
	c.setReplicas(pods)
	c.fleet.MarkSynced()
	return c
}

func (c *cluster) setReplicas(replicas int) {
	c.mu.Lock()
	c.version++
	fn := c.fn
	fn.Replicas, fn.Version = replicas, fmt.Sprint(c.version)
	statuses := make([]*fleet.PodStatus, replicas)
	for i := range replicas {
		name := fmt.Sprintf("f-%d", i)
		if _, ok := c.pods[name]; !ok {
			c.pods[name] = &scrape.Counters{MaxInflight: 10}
		}
		fn.Pods = append(fn.Pods, function.Pod{Name: name, UID: name, MetricsAddr: name, Ready: true, Created: time.Now()})
		if c.change != nil {
			statuses[i] = c.change(&fn.Pods[i])
		}
	}
	c.mu.Unlock()
	c.fleet.Put(&fn)
	for i, p := range c.entry().Pods() {
		p.SetStatus(*cmp.Or(statuses[i], &fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true, MaxInflight: 10}))
	}
}

func (c *cluster) entry() *fleet.Entry { return c.fleet.Get(c.fn.Ref) }

func (c *cluster) replicas() int { return c.entry().Function().Replicas }

// run runs an Autoscaler until body returns.
func (c *cluster) run(body func(a *Autoscaler)) {
	a := New(Config{Fleet: c.fleet, Provider: c, Counters: c, LocalDemand: c.localDemand, Backlog: c.backlog, Log: slog.New(slog.DiscardHandler)})
	ctx, stop := context.WithCancel(c.t.Context())
	stopped := make(chan error)
	go func() { stopped <- a.Run(ctx) }()
	body(a)
	stop()
	if err := <-stopped; err != nil {
		c.t.Error(err)
	}
}

// reconfigure changes the Config between two evaluations.
func (a *Autoscaler) reconfigure(change func(*Config)) {
	change(&a.cfg)
	a.createSteps()
}

func (c *cluster) localDemand() fleet.DemandReport {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.report
	r.Now = time.Now()
	r.Functions = append([]fleet.Demand(nil), c.report.Functions...)
	if !c.waitingSince.IsZero() {
		r.Functions[0].WaitingSeconds = float64(r.Functions[0].Waiting) * time.Since(c.waitingSince).Seconds()
	}
	return r
}

func (c *cluster) Read(_ context.Context, pod *fleet.Pod) (scrape.Counters, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	name := pod.Info().Name
	c.reads[name]++
	counters := c.pods[name]
	if counters == nil {
		return scrape.Counters{}, errors.New("connection refused")
	}
	if !counters.At.IsZero() {
		counters.HeldSeconds += counters.Held * time.Since(counters.At).Seconds()
	}
	counters.At = time.Now()
	now := *counters
	if !counters.LastStart.IsZero() {
		now.LastStart = counters.LastStart.Add(time.Duration(c.reads[name]%3) * 128) // like the rounding error of a float
	}
	now.InFlightSeconds += counters.InFlight * time.Since(c.fn.Created).Seconds()
	return now, nil
}

func (c *cluster) Scale(ctx context.Context, ref function.Ref, replicas int, version string) error {
	c.mu.Lock()
	scale, now := c.scale, fmt.Sprint(c.version)
	c.mu.Unlock()
	if scale != nil {
		if err := scale(ctx, replicas, version); err != nil {
			return err
		}
	}
	if version != now {
		return fmt.Errorf("%s: %w", ref, function.ErrConflict)
	}
	c.mu.Lock()
	c.writes = append(c.writes, fmt.Sprintf("%d>%d", c.replicas(), replicas))
	c.mu.Unlock()
	c.setReplicas(replicas)
	return nil
}

func (c *cluster) ProtectPods(_ context.Context, _ function.Ref, busy map[string]int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy = append(c.busy, busy)
	if c.onProtect != nil {
		c.onProtect()
	}
	return c.protectErr
}

func (c *cluster) Event(_ function.Ref, e function.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events = append(c.events, e)
}

func (c *cluster) Wake(context.Context, function.Ref, int) error {
	c.wakes.Add(1)
	return nil
}

func (c *cluster) IsLeader() bool  { return c.leading.Load() }
func (c *cluster) Peers() []string { return nil }

// written returns all changes of replicas, such as "1>2 2>4".
func (c *cluster) written() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(c.writes, " ")
}

// setLoad sets the requests in flight in every pod.
func (c *cluster) setLoad(inFlight float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, counters := range c.pods {
		// Read adds the product of present load and age to the integral.
		age := time.Since(c.fn.Created).Seconds()
		counters.InFlightSeconds += (counters.InFlight - inFlight) * age
		counters.InFlight = inFlight
	}
}

func capacitySpec() function.Spec {
	return function.Spec{Min: 1, Max: 20, Type: function.ScaleTypeCapacity, Target: 5, Proportion: 1, ZeroAfter: time.Minute}
}

func zeroSpec() function.Spec {
	s := capacitySpec()
	s.ScaleToZero = true
	return s
}

// wait lets time pass in a synctest bubble.
func wait(d time.Duration) {
	synctest.Sleep(d)
}

func explain(a *Autoscaler, c *cluster) report.Explanation { return a.Explain(c.fn.Ref) }

func TestAutoscalerFollowsLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.run(func(a *Autoscaler) {
			wait(5 * time.Second)
			if c.written() != "" {
				t.Fatalf("wrote %s without load", c.written())
			}
			c.setLoad(10)
			wait(10 * time.Second)
			if !strings.HasPrefix(c.written(), "1>2") {
				t.Fatalf("10 in flight, target 5: wrote %q", c.written())
			}
			e := explain(a, c)
			if len(e.Changes) == 0 || e.Changes[len(e.Changes)-1].From != 1 || !strings.Contains(e.Changes[0].Why, "target 5 per replica") || !e.Leading {
				t.Errorf("%+v", e)
			}
			if len(c.events) != len(c.writes) || c.events[0].Reason != "ScaledUp" {
				t.Errorf("events: %+v", c.events)
			}
			c.setLoad(0)
			wait(5 * time.Minute)
			if c.replicas() != 1 {
				t.Errorf("without load: %d replicas, wrote %s", c.replicas(), c.written())
			}
			if len(c.busy) == 0 {
				t.Error("scaled down without ProtectPods")
			}
		})
	})
}

func TestAutoscalerScalesToZeroWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		c.setLoad(1)
		c.run(func(*Autoscaler) {
			wait(10 * time.Minute)
			if c.written() != "" {
				t.Fatalf("wrote %s during a long request", c.written())
			}
			c.setLoad(0)
			c.mu.Lock()
			c.pods["f-0"].LastStart = time.Now()
			c.mu.Unlock()
			wait(50 * time.Second)
			if c.written() != "" {
				t.Fatalf("wrote %s before zero-after", c.written())
			}
			wait(30 * time.Second)
			if c.written() != "1>0" {
				t.Errorf("after zero-after: wrote %q", c.written())
			}
		})
	})
}

// TestPodsWithoutFwatchdogAreNotScaledToZero: their Service may send them requests, which weir
// cannot count. An Event says so once.
func TestPodsWithoutFwatchdogAreNotScaledToZero(t *testing.T) {
	for name, row := range map[string]struct {
		change   func(*function.Function)
		status   fleet.PodStatus
		replicas int
	}{
		"Deployment":       {func(*function.Function) {}, fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}, 1},
		"StatefulSet":      {func(f *function.Function) { f.Kind = function.KindStatefulSet }, fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}, 1},
		"unreachable":      {func(*function.Function) {}, fleet.PodStatus{}, 1},
		"all through weir": {func(f *function.Function) { f.Spec.GatewayOnly = true }, fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}, 0},
		"process":          {func(f *function.Function) { f.Kind = function.KindProcess }, fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}, 0},
		"with a fwatchdog": {func(*function.Function) {}, fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, zeroSpec(), 1)
				row.change(&c.fn)
				c.setReplicas(1)
				c.entry().Pods()[0].SetStatus(row.status)
				c.run(func(a *Autoscaler) {
					wait(5 * time.Minute)
					if c.replicas() != row.replicas {
						t.Errorf("%d replicas, want %d: %s", c.replicas(), row.replicas, explain(a, c).Why)
					}
				})
				if len(c.events) != 1 || row.replicas > 0 && (c.events[0].Reason != "NotScaledToZero" || !strings.Contains(c.events[0].Message, "weir/gateway-only")) {
					t.Errorf("events %+v", c.events)
				}
			})
		})
	}
}

// A pod that lacks resources, for example after its handler was killed, does not add replicas
// while another one takes requests.
func TestPodThatLacksResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Target = 40
		c := newCluster(t, spec, 2)
		c.setLoad(8)
		c.run(func(a *Autoscaler) {
			c.mu.Lock()
			c.pods["f-0"].InFlight = 0
			c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Waiting: 4}}
			c.mu.Unlock()
			c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, LacksResources: true, MaxInflight: 100})
			wait(30 * time.Second)
			if c.written() != "" {
				t.Errorf("wrote %s: %s", c.written(), explain(a, c).Why)
			}
		})
	})
}

func TestAutoscalerKeepsReplicasIfAPodCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 3)
		c.pods["f-1"] = nil
		c.run(func(a *Autoscaler) {
			wait(10 * time.Minute)
			if c.written() != "" {
				t.Errorf("wrote %s", c.written())
			}
			if e := explain(a, c); e.Reason != policy.ReasonPodMetricsMissing && e.Reason != policy.ReasonNotAllPodsRead {
				t.Errorf("%+v", e)
			}
		})
	})
}

func TestAutoscalerScalesOnlyAsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.setLoad(50)
		c.leading.Store(false)
		c.run(func(*Autoscaler) {
			wait(time.Minute)
			if c.written() != "" || len(c.reads) != 0 {
				t.Fatalf("not the leader, but wrote %q and read %v", c.written(), c.reads)
			}
			c.leading.Store(true)
			wait(15 * time.Second)
			if c.written() == "" {
				t.Error("the leader does not scale")
			}
		})
	})
}

// After a failed write, the next evaluation decides again. Repeated errors are reported
// once.
func TestAutoscalerRetriesFailedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.setLoad(10)
		var attempts atomic.Int32
		c.scale = func(ctx context.Context, _ int, _ string) error {
			switch attempts.Add(1) {
			case 1:
				return fmt.Errorf("f: %w", function.ErrConflict)
			case 2:
				<-ctx.Done()
				return ctx.Err()
			case 3, 4, 5:
				return fmt.Errorf("f: %w: patch deployments/scale", function.ErrForbidden)
			}
			return nil
		}
		c.run(func(*Autoscaler) {
			wait(2 * time.Minute)
			if !strings.HasPrefix(c.written(), "1>2") {
				t.Errorf("wrote %q after %d attempts", c.written(), attempts.Load())
			}
			warnings := 0
			for _, e := range c.events {
				if e.Warning {
					warnings++
				}
			}
			if warnings != 1 {
				t.Errorf("%d warnings for an error that lasted 3 s: %+v", warnings, c.events)
			}
		})
	})
}

func TestTriggerScalesBeforeTheNextTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.run(func(a *Autoscaler) {
			wait(10500 * time.Millisecond)
			c.mu.Lock()
			c.report.Functions = []fleet.Demand{{Function: "f.ns", Waiting: 1000, LastStart: time.Now()}}
			c.mu.Unlock()
			a.Trigger(c.fn.Ref)
			a.Trigger(function.Ref{Name: "unknown", Namespace: "ns"})
			wait(time.Millisecond)
			if !strings.HasPrefix(c.written(), "1>") {
				t.Errorf("wrote %q", c.written())
			}
		})
	})
}

// If there are many pods, only a sample is read, but all are read before scaling down.
func TestAutoscalerSamplesPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Max = 200
		c := newCluster(t, spec, 100)
		c.setLoad(5)
		c.run(func(*Autoscaler) {
			wait(3100 * time.Millisecond)
			c.mu.Lock()
			total := 0
			for _, n := range c.reads {
				total += n
			}
			c.mu.Unlock()
			if most := 3*14 + 100; total > most {
				t.Errorf("%d pods read in 3 ticks, expected at most %d", total, most)
			}
			c.setLoad(0.5)
			wait(3 * time.Minute)
			if c.replicas() >= 100 {
				t.Errorf("%d replicas for a tenth of the load", c.replicas())
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			if len(c.reads) < 100 {
				t.Errorf("scaled down after reading %d of 100 pods", len(c.reads))
			}
		})
	})
}

// The metrics address of a watchdog behind a URL is unknown, so its load comes from
// the gateways.
func TestAutoscalerDoesNotReadWatchdogsAtURLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 0)
		fn := c.fn
		fn.Kind, fn.Fixed, fn.Replicas = function.KindURL, true, 1
		fn.Pods = []function.Pod{{Name: "f-0", UID: "f-0", Addr: "198.51.100.1:80", Ready: true, Created: time.Now()}}
		c.fleet.Put(&fn)
		c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true, MaxInflight: 10})
		c.run(func(*Autoscaler) {
			wait(5 * time.Second)
			c.mu.Lock()
			defer c.mu.Unlock()
			if n := c.reads["f-0"]; n != 0 {
				t.Errorf("read %d times", n)
			}
		})
	})
}

// setBacklog gives the cluster a backlog that the test can change.
func (c *cluster) setBacklog(calls int64) *atomic.Int64 {
	n := new(atomic.Int64)
	n.Store(calls)
	most := c.fn.Spec.AsyncConcurrency
	c.backlog = func(ref function.Ref) fleet.Backlog {
		if ref != c.fn.Ref {
			return fleet.Backlog{Ready: 1000}
		}
		b := fleet.Backlog{Ready: int(n.Load())}
		if most > 0 {
			b.HoldBeyond(most)
		}
		return b
	}
	return n
}

// Async calls that are ready to run count as load, unless more pods would not help.
func TestBacklogAddsReplicas(t *testing.T) {
	for name, row := range map[string]struct {
		change  func(*function.Spec)
		backlog int64
		want    int
	}{
		"capacity":            {func(*function.Spec) {}, 40, 8},
		"capacity, up to max": {func(*function.Spec) {}, 1_000_000, 20},
		"async-concurrency":   {func(s *function.Spec) { s.AsyncConcurrency = 15 }, 1_000_000, 3},
		"queue":               {func(s *function.Spec) { s.Type = function.ScaleTypeQueue }, 40, 8},
		"queue, proportion":   {func(s *function.Spec) { s.Type, s.Proportion = function.ScaleTypeQueue, 0.5 }, 40, 16},
		"rps":                 {func(s *function.Spec) { s.Type = function.ScaleTypeRPS }, 40, 4},
		"cpu":                 {func(s *function.Spec) { s.Type = function.ScaleTypeCPU }, 40, 4},
		"empty":               {func(*function.Spec) {}, 0, 1},
		"negative":            {func(*function.Spec) {}, -40, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				spec := capacitySpec()
				row.change(&spec)
				c := newCluster(t, spec, 1)
				backlog := c.setBacklog(0)
				c.run(func(a *Autoscaler) {
					wait(5 * time.Second)
					backlog.Store(row.backlog)
					wait(90 * time.Second)
					if c.replicas() != row.want {
						t.Errorf("%d replicas, want %d: wrote %s", c.replicas(), row.want, c.written())
					}
					e := explain(a, c)
					if e.Backlog != int(max(0, row.backlog)) || (row.backlog > 0) != strings.Contains(e.Why, "async calls ready to run") {
						t.Errorf("%+v", e)
					}
				})
			})
		})
	}
}

// The duration of a call is known from earlier ones: 10 slots finish 6000 calls of 10 ms
// within a panic window, so the load of the backlog is 10.
func TestBacklogOfShortCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Target = 2
		c := newCluster(t, spec, 1)
		backlog := c.setBacklog(0)
		c.run(func(a *Autoscaler) {
			work := time.NewTicker(time.Second)
			defer work.Stop()
			for range 30 {
				<-work.C
				c.mu.Lock()
				for _, counters := range c.pods { // 100 requests per second of 10 ms
					counters.InFlightSeconds++
					counters.Requests += 100
				}
				c.mu.Unlock()
			}
			backlog.Store(6000)
			wait(10 * time.Second)
			if e := explain(a, c); e.Load < 9.9 || e.Load > 11.1 {
				t.Errorf("load %g: %s", e.Load, e.Why)
			}
		})
	})
}

func TestBacklogPreventsScalingToZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		backlog := c.setBacklog(1)
		c.run(func(*Autoscaler) {
			wait(time.Hour)
			if c.written() != "" {
				t.Fatalf("wrote %s with a call in the queue", c.written())
			}
			backlog.Store(0)
			wait(55 * time.Second)
			if c.written() != "" {
				t.Fatalf("wrote %s before zero-after", c.written())
			}
			wait(10 * time.Second)
			if c.written() != "1>0" {
				t.Errorf("wrote %q after the last call", c.written())
			}
		})
	})
}

// The backlog counts as activity even while the metrics of no pod are available.
func TestBacklogWithoutReadablePods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		backlog := c.setBacklog(0)
		c.run(func(a *Autoscaler) {
			wait(10 * time.Second)
			c.mu.Lock()
			counters := c.pods["f-0"]
			c.pods["f-0"] = nil
			c.mu.Unlock()
			backlog.Store(4)
			wait(10 * time.Minute)
			if e := explain(a, c); e.Load != 4 || e.Backlog != 4 || !strings.Contains(e.Why, "4 async calls") || e.IdleSeconds != 0 {
				t.Errorf("%+v", e)
			}
			backlog.Store(0)
			c.mu.Lock()
			c.pods["f-0"] = counters
			c.mu.Unlock()
			wait(50 * time.Second)
			if c.written() != "" {
				t.Errorf("wrote %s before zero-after", c.written())
			}
		})
	})
}

// The load of sampled pods is scaled to all pods, the backlog is not.
func TestBacklogIsNotSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Min, spec.Max = 100, 100
		c := newCluster(t, spec, 100)
		c.setBacklog(60)
		c.setLoad(1)
		c.run(func(a *Autoscaler) {
			wait(20 * time.Second)
			if e := explain(a, c); e.Load < 159.9 || e.Load > 160.1 || e.Backlog != 60 {
				t.Errorf("%+v", e)
			}
		})
	})
}

// Normally the gateway that delivers async calls wakes the function. If it does not,
// the leader does, and no other instance.
func TestBacklogWakes(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*function.Spec)
		want   string
	}{
		"capacity":          {func(*function.Spec) {}, "0>1 1>8"},
		"queue":             {func(s *function.Spec) { s.Type = function.ScaleTypeQueue }, "0>1 1>8"},
		"rps":               {func(s *function.Spec) { s.Type = function.ScaleTypeRPS }, "0>1 1>2"},
		"async-concurrency": {func(s *function.Spec) { s.AsyncConcurrency = 1 }, "0>1"},
		"at-start":          {func(s *function.Spec) { s.Type, s.AtStart = function.ScaleTypeCPU, 3 }, "0>3"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				spec := zeroSpec()
				row.change(&spec)
				c := newCluster(t, spec, 0)
				backlog := c.setBacklog(0)
				c.run(func(a *Autoscaler) {
					wait(10500 * time.Millisecond)
					backlog.Store(40)
					c.leading.Store(false)
					wait(time.Minute)
					if c.written() != "" {
						t.Fatalf("not the leader, but wrote %s", c.written())
					}
					c.leading.Store(true)
					wait(2*TickInterval + policy.FallbackWakeDelay)
					if c.written() != row.want {
						t.Errorf("wrote %q, want %s", c.written(), row.want)
					}
					e := explain(a, c)
					if len(e.Changes) == 0 || e.Changes[len(e.Changes)-1].Reason != policy.ReasonWake {
						t.Errorf("%+v", e)
					}
				})
			})
		})
	}
}

// Protecting busy pods takes time, in which another instance may become the leader.
func TestLostLeadershipCancelsScalingDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		c.onProtect = func() { c.leading.Store(false) }
		c.run(func(*Autoscaler) {
			wait(3 * time.Minute)
			if c.IsLeader() {
				t.Fatal("the autoscaler did not begin to scale down")
			}
			if c.written() != "" {
				t.Errorf("no longer the leader, but wrote %s", c.written())
			}
		})
	})
}

// An async call that arrives between the decision to scale to zero and its write
// cancels the write.
func TestBacklogCancelsScalingToZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		var calls sync.Map
		c.backlog = func(function.Ref) fleet.Backlog {
			// The first call at a moment is for the decision, the second for the write.
			now := time.Now()
			n, _ := calls.LoadOrStore(now, new(atomic.Int64))
			if n.(*atomic.Int64).Add(1) > 1 && now.Sub(c.fn.Created) < 3*time.Minute {
				return fleet.Backlog{Ready: 1}
			}
			return fleet.Backlog{}
		}
		c.run(func(*Autoscaler) {
			wait(3*time.Minute - time.Second)
			if c.written() != "" {
				t.Fatalf("wrote %s with a call in the queue", c.written())
			}
			wait(2 * time.Second)
			if c.written() != "1>0" {
				t.Errorf("wrote %q", c.written())
			}
		})
	})
}
