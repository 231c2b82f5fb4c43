package policy

import (
	"maps"
	"math"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

var noon = time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)

var bypassed = function.ScaleToZeroBlocker{Cause: "its Service bypasses weir", Remedy: "route it through weir"}

// target10 is a Spec with target 10 and proportion 1.
func target10() *function.Spec {
	return &function.Spec{Min: 1, Max: 20, Type: function.ScaleTypeCapacity, Target: 10, Proportion: 1, ZeroAfter: 15 * time.Minute}
}

// simulation calls Decide for one function over time. Requested replicas start
// immediately.
type simulation struct {
	t     *testing.T
	now   time.Time
	spec  *function.Spec
	d     Demand
	state State
	last  Decision
	plan  ScaleDown
}

func newSimulation(t *testing.T, spec *function.Spec, replicas int) *simulation {
	return &simulation{t: t, now: noon, spec: spec, d: Demand{
		Replicas: replicas, Started: replicas, LoadKnown: true, Complete: true, PeersRead: true, Created: noon.Add(-24 * time.Hour),
	}}
}

// steadySimulation has had the same load for 150 seconds, and is not in panic mode.
func steadySimulation(t *testing.T, spec *function.Spec, replicas int, load float64) *simulation {
	s := newSimulation(t, spec, replicas)
	s.d.Running = load
	for range 150 {
		s.decide(time.Second)
	}
	if s.last.InPanicMode || s.d.Replicas != replicas {
		t.Fatalf("not steady at %d: %+v", replicas, s.last)
	}
	return s
}

// decide calls Decide after some time, but does not change the replicas.
func (s *simulation) decide(after time.Duration) Decision {
	s.now = s.now.Add(after)
	s.last, s.plan, s.state = Decide(s.now, s.spec, &s.d, s.state)
	return s.last
}

// step calls Decide and changes the replicas.
func (s *simulation) step(after time.Duration) Decision {
	d := s.decide(after)
	s.d.Replicas, s.d.Started = d.Replicas, d.Replicas
	return d
}

// run steps once per second.
func (s *simulation) run(d time.Duration) Decision { return s.runInSteps(d, time.Second) }

func (s *simulation) runInSteps(d, step time.Duration) Decision {
	for range d / step {
		s.step(step)
	}
	return s.last
}

func (s *simulation) want(replicas int, reason Reason) {
	s.t.Helper()
	if s.last.Replicas != replicas || s.last.Reason != reason {
		s.t.Fatalf("after %s: %d replicas because of %q, want %d because of %q: %s\n%+v",
			s.now.Sub(noon), s.last.Replicas, s.last.Reason, replicas, reason, s.last.Explain(), s.last)
	}
}

// TestReplicasForLoad: replicas = ceil(load / (target × proportion)), from min to max.
func TestReplicasForLoad(t *testing.T) {
	for _, c := range []struct {
		name               string
		running            float64
		target, proportion float64
		change             func(*function.Spec, *Demand)
		want               int
	}{
		{"load 15, target 5", 15, 5, 1, nil, 3},
		{"load 25, target 5", 25, 5, 1, nil, 5},
		{"no load", 0, 5, 1, nil, 1},
		{"no load, min 3", 0, 5, 1, func(s *function.Spec, _ *Demand) { s.Min = 3 }, 3},
		{"load 90, target 100 × 0.7", 90, 100, 0.7, nil, 2},
		{"load 15, target 5 × 0.9", 15, 5, 0.9, nil, 4},
		{"load 90, target 100 × 0.9", 90, 100, 0.9, nil, 1},
		{"load 0.1, target 0.1", 0.1, 0.1, 1, nil, 1},
		{"load 0.3, target 0.1", 0.3, 0.1, 1, nil, 3},
		{"tiny target", 0.1, 1e-9, 1, nil, 10},
		{"max", 1000, 5, 1, nil, 20},
		{"max 1", 1000, 5, 1, func(s *function.Spec, _ *Demand) { s.Max = 1 }, 1},
		{"min = max", 1000, 5, 1, func(s *function.Spec, _ *Demand) { s.Min, s.Max = 7, 7 }, 7},
		{"limit of the pods", 30, 0, 1, func(_ *function.Spec, d *Demand) { d.MaxInflight = 10 }, 3},
		{"no limit known", 101, 0, 1, nil, 3},
		{"limit of pods without fwatchdog", 30, 0, 1, func(s *function.Spec, _ *Demand) { s.Concurrency = 6 }, 5},
		{"rejected", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Rejected = 5 }, 3},
		{"rejected at most doubles", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Rejected = 1e9 }, 4},
		{"queued in pods, waiting at gateways", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Queued, d.Waiting = 5, 10 }, 5},
		{"waiting, service time unknown", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Waiting, d.Arrivals = 80, 1 }, 18},
		{"waiting, limited by arrivals", 10, 5, 1, func(_ *function.Spec, d *Demand) {
			d.Waiting, d.Arrivals, d.Service = 100, 300, 100*time.Millisecond
		}, 8},
		{"waiting, long requests", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Waiting, d.Service = 20, 6*time.Second }, 6},
		{"waiting, finished in a panic window", 1, 5, 1, func(_ *function.Spec, d *Demand) { d.Waiting, d.Service = 84, time.Second }, 3},
		{"backlog", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Backlog = 20 }, 6},
		{"backlog that is held", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Backlog, d.HeldBacklog = 1000, 995 }, 3},
		{"calls that fill the CPU limit", 2, 50, 0.9, func(_ *function.Spec, d *Demand) { d.Calls, d.Backlog, d.CallsPerPod = 2, 8, 2 }, 5},
		{"calls that wait after an OOM kill", 2, 50, 0.9, func(_ *function.Spec, d *Demand) { d.Calls, d.Backlog, d.CallsAfterOOMKill = 2, 8, 2 }, 5},
		{"the same with max_inflight", 1, 50, 0.9, func(_ *function.Spec, d *Demand) { d.Calls, d.Backlog, d.CallsAfterOOMKill, d.MaxInflight = 1, 3, 1, 8 }, 4},
		{"only requests after an OOM kill", 20, 50, 0.9, func(_ *function.Spec, d *Demand) { d.CallsAfterOOMKill = 1 }, 1},
		{"rps and running calls", 120, 50, 0.9, func(s *function.Spec, d *Demand) { s.Type, d.Rate, d.Calls = function.ScaleTypeRPS, 4, 120 }, 3},
		{"cpu and running calls", 120, 500, 0.9, func(s *function.Spec, d *Demand) { s.Type, d.Calls = function.ScaleTypeCPU, 120 }, 3},
		{"backlog, finished in a panic window", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Backlog, d.Service = 60, time.Second }, 4},
		{"backlog at a rate", 10, 5, 1, backlogAtRate(function.ScaleTypeCapacity, 10, 2*time.Second), 4},
		{"backlog at a rate that is reached", 10, 5, 1, backlogAtRate(function.ScaleTypeCapacity, 5, time.Second), 2},
		{"backlog at a rate, no call has ended", 10, 5, 1, backlogAtRate(function.ScaleTypeCapacity, 100, 0), 4},
		{"queue at a rate", 10, 5, 1, backlogAtRate(function.ScaleTypeQueue, 10, 3*time.Second), 6},
		{"backlog of long calls", 10, 5, 1, func(_ *function.Spec, d *Demand) { d.Backlog, d.Service = 20, time.Minute }, 6},
		{"backlog of short calls, async-concurrency", 10, 5, 1, func(s *function.Spec, d *Demand) {
			d.Backlog, d.Service, d.HeldBacklog = 600, time.Second, 595
		}, 3},
		{"rps and backlog", 0, 50, 1, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeRPS; d.Rate, d.Backlog = 100, 900 }, 18},
		{"rps, waiting for full pods", 2, 50, 0.9, func(s *function.Spec, d *Demand) {
			s.Type = function.ScaleTypeRPS
			d.Rate, d.MaxInflight, d.Waiting, d.Service = 2, 2, 60, time.Second
		}, 6},
		{"rps, full pods without fwatchdog", 10, 50, 0.9, func(s *function.Spec, d *Demand) { s.Type, s.Concurrency, d.Rate = function.ScaleTypeRPS, 2, 10 }, 5},
		{"rps, queued in pods", 4, 50, 0.9, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeRPS; d.MaxInflight, d.Queued = 4, 6 }, 3},
		{"rps, rejected by full pods", 4, 50, 0.9, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeRPS; d.MaxInflight, d.Rejected = 4, 9 }, 2},
		{"rps, long requests without a limit", 900, 50, 0.9, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeRPS; d.Rate, d.Waiting = 20, 0.1 }, 1},
		{"rps, pods that lack memory", 3, 50, 0.9, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeRPS; d.SaturatedAt, d.Waiting = 3, 9 }, 4},
		{"target above the limit of the pods", 2, 50, 1, func(_ *function.Spec, d *Demand) { d.MaxInflight, d.Waiting = 2, 8 }, 5},
		{"cpu, waiting for full pods", 2, 500, 0.9, func(s *function.Spec, d *Demand) {
			s.Type = function.ScaleTypeCPU
			d.CPU, d.MaxInflight, d.Waiting = 5, 2, 8
		}, 5},
		{"cpu and backlog", 2, 500, 0.9, func(s *function.Spec, d *Demand) {
			s.Type = function.ScaleTypeCPU
			d.CPU, d.MaxInflight, d.Backlog, d.Service = 5, 2, 30, time.Second
		}, 4},
		{"queue counts every call", 10, 5, 1, func(s *function.Spec, d *Demand) {
			s.Type = function.ScaleTypeQueue
			d.Backlog, d.Service = 60, time.Second
		}, 14},
		{"queue, async-concurrency", 10, 5, 1, func(s *function.Spec, d *Demand) {
			s.Type, d.Backlog, d.HeldBacklog = function.ScaleTypeQueue, 1000, 1000
		}, 2},
		{"queue ignores rejected", 10, 5, 1, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeQueue; d.Backlog, d.Rejected = 20, 10 }, 6},
		{"queue, limit of the pods", 5, 0, 1, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeQueue; d.Backlog, d.MaxInflight = 20, 5 }, 5},
		{"rps", 0, 50, 0.9, func(s *function.Spec, d *Demand) {
			s.Type = function.ScaleTypeRPS
			d.Rate, d.Running, d.Rejected = 100, 99, 99
		}, 3},
		{"rps, default target", 0, 0, 1, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeRPS; d.Rate = 151 }, 4},
		{"cpu", 0, 500, 0.9, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeCPU; d.CPU = 1000 }, 3},
		{"cpu, default target", 0, 0, 1, func(s *function.Spec, d *Demand) { s.Type = function.ScaleTypeCPU; d.CPU = 1000 }, 2},
		{"NaN", math.NaN(), 5, 1, nil, 1},
		{"infinite", math.Inf(1), 5, 1, nil, 1},
		{"negative", -5, 5, 1, func(_ *function.Spec, d *Demand) { d.Rejected, d.Waiting = -3, 10 }, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			spec := target10()
			spec.Target, spec.Proportion = c.target, c.proportion
			s := newSimulation(t, spec, 1)
			s.d.Running = c.running
			if c.change != nil {
				c.change(spec, &s.d)
			}
			if d := s.run(5 * time.Minute); d.Replicas != c.want || d.ChangesReplicas() {
				t.Errorf("%d replicas, want %d: %s", d.Replicas, c.want, d.Explain())
			}
		})
	}
}

// TestFirstMeans: the means cover only the time since the first evaluation.
func TestFirstMeans(t *testing.T) {
	s := newSimulation(t, target10(), 1)
	s.d.Running = 100
	if d := s.decide(0); d.Stable != 100 || d.Panic != 100 {
		t.Errorf("first: %+v", d)
	}
	s.want(10, ReasonPanic)
	s.d.Running = 40
	s.decide(time.Second)
	near := func(got, want float64) bool { return math.Abs(got-want) < 0.1 }
	if d := s.last; !near(d.Stable, 40) || !near(d.Panic, 40) {
		t.Errorf("after a second: %+v", d)
	}
	s.d.Running = 10
	for range 9 {
		s.decide(time.Second)
	}
	if d := s.last; !near(d.Stable, 13) || !near(d.Panic, 10) {
		t.Errorf("after ten: %+v", d)
	}
}

// TestStableWindow: without panic, replicas follow the mean of a minute.
func TestStableWindow(t *testing.T) {
	s := steadySimulation(t, target10(), 10, 100)
	s.d.Running = 130 // less than twice the capacity of 10 pods
	for second := 1; second <= 60; second++ {
		s.decide(time.Second)
		stable := 100 + 30*float64(second)/60
		panicMean := 100 + 30*min(1, float64(second)/6)
		if d := s.last; math.Abs(d.Stable-stable) > 1e-6 || math.Abs(d.Panic-panicMean) > 1e-6 || d.InPanicMode {
			t.Fatalf("second %d: stable %g, want %g; panic %g, want %g", second, d.Stable, stable, d.Panic, panicMean)
		}
		s.want(int(math.Ceil(stable/10-1e-9)), ReasonLoad)
	}
}

// TestPanic: panic mode begins when twice the started pods are needed, never scales
// down, and ends a minute after its cause.
func TestPanic(t *testing.T) {
	s := steadySimulation(t, target10(), 3, 30)
	s.d.Running = 65
	var began int
	for second := 1; ; second++ {
		s.decide(time.Second)
		needed := math.Ceil((30+35*float64(second)/6)/10 - 1e-9)
		if s.last.InPanicMode != (needed >= 6) {
			t.Fatalf("second %d: %+v", second, s.last)
		}
		if s.last.InPanicMode {
			began = second
			break
		}
	}
	if began != 4 { // 30 + 35·4/6 = 53.3
		t.Errorf("panic mode after %d seconds", began)
	}
	s.want(6, ReasonPanic)
	s.d.Replicas = 6 // requested, but not started: the cause lasts
	s.decide(time.Second)
	s.decide(time.Second)
	s.want(7, ReasonPanic)
	s.d.Replicas, s.d.Started = 7, 7
	s.d.Running = 1
	for range 59 { // the cause has ended
		s.decide(time.Second)
		s.want(7, ReasonSteady)
		if !s.last.InPanicMode {
			t.Fatalf("panic mode ended after %s", s.now.Sub(noon))
		}
	}
	s.decide(time.Second)
	s.want(3, ReasonLoad) // half of 7
	s.step(time.Second)
	s.step(time.Second)
	s.want(1, ReasonLoad)
}

func TestPanicKeepsReplicasSetByUser(t *testing.T) {
	s := steadySimulation(t, target10(), 1, 10)
	s.d.Running = 60
	s.run(6 * time.Second)
	s.d.Replicas = 15
	s.run(10 * time.Second)
	s.want(15, ReasonSteady)
}

// TestPanicRemembersFailedWrites: the highest number is wanted until panic mode ends,
// even if it could not be written at first.
func TestPanicRemembersFailedWrites(t *testing.T) {
	s := steadySimulation(t, target10(), 1, 10)
	s.d.Running = 60
	for range 6 {
		s.decide(time.Second)
	}
	s.want(6, ReasonPanic)
	s.d.Running = 10
	for range 30 {
		s.decide(time.Second)
	}
	s.want(6, ReasonPanic)
}

// TestHugeLoads: after loads that would overflow, the windows contain no NaN or infinity.
func TestHugeLoads(t *testing.T) {
	s := steadySimulation(t, target10(), 1, 10)
	s.d.Running, s.d.Rejected, s.d.Waiting, s.d.Backlog = math.MaxFloat64, math.MaxFloat64, math.MaxFloat64, math.MaxFloat64
	s.step(time.Second)
	s.d.Running, s.d.Rejected, s.d.Waiting, s.d.Backlog = 10, 0, 0, 0
	for range 3 * 60 {
		s.step(time.Second)
		if d := s.last; !(d.Load <= maxLoad*4 && d.Stable <= maxLoad*4 && d.Panic <= maxLoad*4) {
			t.Fatalf("%+v", d)
		}
	}
	s.want(1, ReasonSteady)
}

// TestNewLeader: a new leader keeps the present replicas for a minute.
func TestNewLeader(t *testing.T) {
	s := newSimulation(t, target10(), 12)
	s.d.Running = 10
	for range 60 {
		s.step(time.Second)
		s.want(12, ReasonSteady)
		if !s.last.InPanicMode {
			t.Fatal("not in panic mode")
		}
	}
	s.step(time.Second)
	s.want(6, ReasonLoad)
	s.run(2 * time.Second)
	s.want(1, ReasonLoad)
}

// TestNoData: while the metrics of no pod are available the replicas stay, and loads are
// ignored.
func TestNoData(t *testing.T) {
	s := steadySimulation(t, target10(), 5, 50)
	s.d.LoadKnown, s.d.Running = false, 1000
	for range 300 {
		s.step(time.Second)
		s.want(5, ReasonNoData)
	}
	s.d.LoadKnown, s.d.Running = true, 50
	s.step(time.Second)
	s.want(5, ReasonSteady)
	s.d.LoadKnown, s.spec.Min = false, 6
	s.step(time.Second)
	s.want(6, ReasonReplicaBounds)
}

// TestMaxStep: one decision at most halves the started pods.
func TestMaxStep(t *testing.T) {
	s := steadySimulation(t, target10(), 9, 90)
	s.d.Running = 0
	for range 59 {
		s.decide(time.Second)
	}
	for _, want := range []int{4, 2, 1} {
		s.step(time.Second)
		s.want(want, ReasonLoad)
	}
	// Pods that are still stopping do not raise the replicas.
	s.d.Started = 30
	s.decide(time.Second)
	s.want(1, ReasonSteady)
}

// TestDownWindow: replicas are not reduced below the highest number wanted within it.
func TestDownWindow(t *testing.T) {
	spec := target10()
	spec.DownWindow = 5 * time.Minute
	s := steadySimulation(t, spec, 10, 100)
	s.d.Running = 60
	s.run(5 * time.Minute)
	s.want(10, ReasonSteady) // 10 were wanted until the mean fell below 90
	s.d.Running = 75
	s.run(time.Minute)
	s.want(8, ReasonSteady)
	s.d.Running = 20
	s.run(5 * time.Minute)
	s.want(8, ReasonSteady)
	s.run(time.Minute)
	s.want(2, ReasonSteady)

	// A lower max applies immediately, and so does removing the down-window.
	s = steadySimulation(t, spec, 10, 100)
	s.d.Running = 10
	spec.Max = 4
	s.step(time.Second)
	s.want(4, ReasonReplicaBounds)
	spec.DownWindow = 0
	s.run(2 * time.Minute)
	s.want(1, ReasonSteady)

	// A new leader keeps the present replicas for a down-window.
	spec = target10()
	spec.DownWindow = 5 * time.Minute
	s = newSimulation(t, spec, 10)
	s.run(5 * time.Minute)
	s.want(10, ReasonSteady)
	s.run(2 * time.Minute)
	s.want(1, ReasonSteady)
}

func TestMinAndMax(t *testing.T) {
	spec := target10()
	spec.Min, spec.Max = 2, 4
	s := steadySimulation(t, spec, 2, 20)
	for replicas, want := range map[int]int{1: 2, 9: 4} {
		s.d.Replicas, s.d.Started = replicas, replicas
		s.decide(time.Second)
		s.want(want, ReasonReplicaBounds)
	}
}

func TestScalingDownRequiresAllData(t *testing.T) {
	for _, c := range []struct {
		reason Reason
		change func(*Demand)
	}{
		{ReasonNotAllPodsRead, func(d *Demand) { d.Complete = false }},
		{ReasonPodMetricsMissing, func(d *Demand) { d.UnreadPods = 2 }},
		{ReasonPodMetricsMissing, func(d *Demand) { d.UnreadPods, d.Complete = 1, false }}, // reading all pods would not help
		{ReasonPeerUnreachable, func(d *Demand) { d.PeersRead = false }},
		{ReasonUnready, func(d *Demand) { d.UnreadyBusy = true }},
	} {
		t.Run(string(c.reason), func(t *testing.T) {
			spec := target10()
			spec.ScaleToZero = true
			s := steadySimulation(t, spec, 8, 80)
			s.d.Running = 20
			s.d.Busy = []string{"f-1", "f-2"}
			s.d.Pods.Requests = map[string]int{"f-1": 15, "f-2": 5}
			for range 90 {
				s.decide(time.Second)
			}
			s.want(4, ReasonLoad)
			if !maps.Equal(s.plan.Costs, s.d.Pods.Requests) {
				t.Errorf("deletion costs %v", s.plan.Costs)
			}
			complete := s.d
			c.change(&s.d)
			s.decide(time.Second)
			s.want(8, c.reason)
			if s.last.Wanted != 4 || s.plan.Costs != nil || s.last.ReadAll != (c.reason == ReasonNotAllPodsRead) {
				t.Errorf("%+v", s.last)
			}
			// Scaling up does not require all data.
			s.d.Running = 5000
			s.decide(time.Second)
			s.want(20, ReasonPanic)

			// Scaling to zero requires all data.
			s.d = complete
			s.d.Running, s.d.Replicas, s.d.Started = 0, 8, 8
			s.decide(time.Second)
			c.change(&s.d)
			s.decide(time.Hour)
			s.want(8, c.reason)
			s.d.Complete, s.d.UnreadPods, s.d.PeersRead, s.d.UnreadyBusy = true, 0, true, false
			s.decide(time.Second)
			s.want(0, ReasonIdle)
		})
	}
}

// TestReadAll: the decision is repeated with the same State and all pods.
func TestReadAll(t *testing.T) {
	s := steadySimulation(t, target10(), 8, 80)
	s.d.Running = 20
	for range 90 {
		s.decide(time.Second)
	}
	s.d.Complete = false
	first, _, _ := Decide(s.now, s.spec, &s.d, s.state)
	complete := s.d
	complete.Complete = true
	second, _, _ := Decide(s.now, s.spec, &complete, s.state)
	if !first.ReadAll || first.ChangesReplicas() || second.Replicas != 4 || second.ReadAll {
		t.Errorf("%+v\n%+v", first, second)
	}
}

func TestExternallyScaledAndFixed(t *testing.T) {
	spec := target10()
	spec.ScaleToZero = true
	s := newSimulation(t, spec, 3)
	s.d.ExternallyScaled, s.d.Running = true, 1e6
	s.run(2 * time.Minute)
	s.want(3, ReasonExternallyScaled)
	s.d.Running = 0
	s.run(14 * time.Minute)
	s.want(3, ReasonExternallyScaled)
	s.run(2 * time.Minute)
	s.want(0, ReasonAtZero)
	s.d.Waiting = 1000
	s.run(FallbackWakeDelay)
	s.want(0, ReasonAtZero)
	s.step(time.Second)
	s.want(1, ReasonWake)

	s = newSimulation(t, spec, 1)
	s.d.Fixed, s.d.Running = true, 1e6
	s.run(time.Minute)
	s.want(1, ReasonFixedReplicas)
	s.d.Running = 0
	s.run(time.Hour)
	s.want(1, ReasonFixedReplicas)
}

// TestSystemClockChanges: the windows do not change if somebody sets the system's clock.
func TestSystemClockChanges(t *testing.T) {
	s := steadySimulation(t, target10(), 5, 50)
	s.d.Running = 130
	s.decide(0)
	s.want(5, ReasonSteady) // no time has passed, so the mean is the same
	s.decide(-24 * time.Hour)
	s.want(5, ReasonSteady)
	s.decide(2 * time.Second)
	if s.last.InPanicMode || math.Abs(s.last.Panic-(50+80./3)) > 1e-6 {
		t.Errorf("two seconds after the clock was set back by a day: %+v", s.last)
	}
	s.decide(3 * time.Hour) // the load is the mean of all this time
	s.want(13, ReasonPanic)
	if s.last.Stable != 130 {
		t.Errorf("%+v", s.last)
	}
}

func TestWhy(t *testing.T) {
	s := steadySimulation(t, target10(), 3, 30)
	s.d.Running = 65
	s.decide(6 * time.Second)
	// docs/guides/scaling.md explains this sentence.
	const want = "65 concurrent requests (60s average 33.5, 6s average 65), target 10 per replica: 7 wanted (min 1, max 20), 3 started, panic mode"
	if got := s.last.Explain(); got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
}

// zeroAfter10m is a Spec that scales to zero after 10 minutes.
func zeroAfter10m() *function.Spec {
	spec := target10()
	spec.ScaleToZero, spec.ZeroAfter = true, 10*time.Minute
	return spec
}

// idleSimulation had requests for an hour, and has none now.
func idleSimulation(t *testing.T) *simulation {
	s := newSimulation(t, zeroAfter10m(), 1)
	s.d.Running = 1
	s.run(time.Hour)
	s.d.LastStart, s.d.LastEnd = s.now.Add(-time.Minute), s.now
	s.d.Running = 0
	return s
}

// timeToZero steps until the function is scaled to zero, and returns how long that
// took.
func (s *simulation) timeToZero(limit time.Duration) time.Duration {
	s.t.Helper()
	for passed := time.Second; passed <= limit; passed += time.Second {
		if s.step(time.Second).Replicas == 0 {
			s.want(0, ReasonIdle)
			return passed
		}
	}
	s.t.Fatalf("not at zero after %s: %s %s", limit, s.last.Reason, s.last.Explain())
	return 0
}

func TestScaleToZero(t *testing.T) {
	s := idleSimulation(t)
	if took := s.timeToZero(time.Hour); took != 10*time.Minute {
		t.Errorf("at zero after %s", took)
	}
	s.run(time.Hour)
	s.want(0, ReasonAtZero)
	if s.state.averages.load.sums != nil || s.state.peaks.downWindow.wanted.past != nil {
		t.Error("a function at zero uses memory")
	}
}

// TestActivity: each kind of activity restarts the idle time.
func TestActivity(t *testing.T) {
	for name, act := range map[string]func(*simulation){
		"running":              func(s *simulation) { s.d.Running = 0.001 },
		"rejected":             func(s *simulation) { s.d.Rejected = 1 },
		"queued":               func(s *simulation) { s.d.Queued = 1 },
		"waiting":              func(s *simulation) { s.d.Waiting = 0.5 },
		"backlog":              func(s *simulation) { s.d.Backlog = 1 },
		"backlog, no pod read": func(s *simulation) { s.d.Backlog, s.d.LoadKnown = 1, false },
		"rate":                 func(s *simulation) { s.d.Rate = 0.1 },
		"open":                 func(s *simulation) { s.d.Open = 1 },
		"open, no pod read":    func(s *simulation) { s.d.Open, s.d.LoadKnown = 1, false },
		"start":                func(s *simulation) { s.d.LastStart = s.now.Add(time.Second) },
		"end":                  func(s *simulation) { s.d.LastEnd = s.now.Add(time.Second) },
		"wake-up":              func(s *simulation) { s.d.LastWake = s.now.Add(time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			s := idleSimulation(t)
			s.run(10*time.Minute - time.Second)
			before := s.d
			act(s)
			s.step(time.Second)
			if s.last.Replicas != 1 || s.last.Idle != 0 {
				t.Fatalf("%+v", s.last)
			}
			start, end, wake := s.d.LastStart, s.d.LastEnd, s.d.LastWake
			s.d = before
			s.d.LastStart, s.d.LastEnd, s.d.LastWake = start, end, wake
			if took := s.timeToZero(time.Hour); took != 10*time.Minute {
				t.Errorf("at zero after %s", took)
			}
		})
	}
}

// TestLongRequest: a request or connection that is open for hours prevents scaling to
// zero.
func TestLongRequest(t *testing.T) {
	s := idleSimulation(t)
	s.d.Open, s.d.Running = 1, 1
	s.run(3 * time.Hour)
	s.want(1, ReasonSteady)
	s.d.Open, s.d.Running = 0, 0
	if took := s.timeToZero(time.Hour); took != 10*time.Minute {
		t.Errorf("at zero after %s", took)
	}
}

func TestZeroAfterZeroSeconds(t *testing.T) {
	spec := zeroAfter10m()
	spec.ZeroAfter = 0
	s := newSimulation(t, spec, 1)
	s.d.Open = 1
	s.run(time.Minute)
	s.want(1, ReasonSteady)
	s.d.Open = 0
	s.step(time.Second)
	s.want(0, ReasonIdle)
}

// TestIdleTimeOfNewLeader: the idle time begins when a new leader has read all pods and
// instances of weir for the first time.
func TestIdleTimeOfNewLeader(t *testing.T) {
	for name, change := range map[string]func(*Demand){
		"only a sample was read":      func(d *Demand) { d.Complete = false },
		"an instance did not respond": func(d *Demand) { d.PeersRead = false },
		"a pod did not respond":       func(d *Demand) { d.UnreadPods = 1 },
		"none of them responded":      func(d *Demand) { d.LoadKnown = false },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(t, zeroAfter10m(), 1)
			s.d.LastStart = noon.Add(-5 * time.Hour)
			complete := s.d
			change(&s.d)
			s.run(time.Hour)
			if s.last.Replicas != 1 || s.last.ReadAll != !s.d.Complete {
				t.Fatalf("%+v", s.last)
			}
			replicas := s.d.Replicas
			s.d = complete
			s.d.Replicas = replicas
			if took := s.timeToZero(time.Hour); took != 10*time.Minute+time.Second {
				t.Errorf("at zero after %s", took)
			}
		})
	}
}

// TestFirstIdleTime: in the first evaluation, the idle time is the time since the creation
// or the latest timestamp.
func TestFirstIdleTime(t *testing.T) {
	s := newSimulation(t, zeroAfter10m(), 1)
	s.d.Complete = false
	s.d.Created = noon.Add(-20 * time.Minute)
	s.d.LastStart, s.d.LastEnd, s.d.LastWake = noon.Add(-9*time.Minute), noon.Add(-8*time.Minute), noon.Add(-12*time.Minute)
	if d := s.decide(0); d.Idle != 8*time.Minute {
		t.Errorf("%s", d.Idle)
	}
	s = newSimulation(t, zeroAfter10m(), 1)
	s.d.Complete = false
	s.d.Created = noon.Add(-3 * time.Minute)
	if d := s.decide(0); d.Idle != 3*time.Minute {
		t.Errorf("%s", d.Idle)
	}
}

// TestClocksOfPods: a pod whose clock is wrong by an hour does not change the idle time.
func TestClocksOfPods(t *testing.T) {
	for name, offset := range map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			s := idleSimulation(t)
			s.d.LastStart = s.now.Add(offset)
			s.step(time.Second)
			s.run(5 * time.Minute)
			s.d.LastStart = s.now.Add(offset) // a request so short that nothing else shows it
			s.step(time.Second)
			if took := s.timeToZero(time.Hour); took < 10*time.Minute-time.Second || took > 10*time.Minute+time.Second {
				t.Errorf("at zero after %s", took)
			}
		})
	}
}

// TestTimestampGoesBack: an earlier timestamp is not activity. It occurs when a pod is
// deleted.
func TestTimestampGoesBack(t *testing.T) {
	s := idleSimulation(t)
	s.run(5 * time.Minute)
	s.d.LastStart = s.d.LastStart.Add(-time.Hour)
	if took := s.timeToZero(time.Hour); took != 5*time.Minute {
		t.Errorf("at zero after %s", took)
	}
}

// TestZeroIgnoresWindows: neither panic mode nor a down-window delays scaling to zero.
func TestZeroIgnoresWindows(t *testing.T) {
	spec := zeroAfter10m()
	spec.ZeroAfter, spec.DownWindow = 10*time.Second, time.Hour
	s := newSimulation(t, spec, 5)
	s.d.Running = 500
	s.run(time.Minute)
	s.d.Running = 0
	if took := s.timeToZero(time.Minute); took != 10*time.Second {
		t.Errorf("at zero after %s", took)
	}
}

func TestMinEqualsMaxScalesToZero(t *testing.T) {
	spec := zeroAfter10m()
	spec.Min, spec.Max = 4, 4
	s := newSimulation(t, spec, 4)
	s.d.Running = 1000
	s.run(5 * time.Minute)
	s.want(4, ReasonSteady)
	s.d.Running = 0
	s.timeToZero(time.Hour)
	s.d.Waiting = 1
	s.run(FallbackWakeDelay + time.Second)
	s.want(4, ReasonWake)
}

// TestReplicasAfterWake: the replicas of a wake-up stay for a stable window.
func TestReplicasAfterWake(t *testing.T) {
	spec := zeroAfter10m()
	spec.AtStart = 6
	s := newSimulation(t, spec, 0)
	s.run(time.Hour)
	s.want(0, ReasonAtZero)
	s.d.Replicas, s.d.Started, s.d.LastWake = 6, 0, s.now // as a gateway does
	s.d.Running = 1
	s.decide(time.Second)
	s.d.Started = 6
	s.run(59 * time.Second)
	s.want(6, ReasonSteady)
	s.run(2 * time.Second)
	s.want(1, ReasonLoad)
}

// TestBurstFromZero: one decision is enough, because the windows are empty.
func TestBurstFromZero(t *testing.T) {
	s := newSimulation(t, zeroAfter10m(), 0)
	s.run(time.Hour)
	// 73 requests have waited for 1 ms of the last 100 ms.
	s.d.Waiting, s.d.Open = 0.73, 73
	s.decide(100 * time.Millisecond)
	s.want(0, ReasonAtZero) // the gateway wakes it
	s.d.Replicas = 1
	s.decide(10 * time.Millisecond)
	s.want(8, ReasonPanic)
}

// TestLostWake: if no gateway wakes the function, Decide does.
func TestLostWake(t *testing.T) {
	s := newSimulation(t, zeroAfter10m(), 0)
	s.run(time.Hour)
	s.d.Waiting = 35
	s.run(FallbackWakeDelay)
	s.want(0, ReasonAtZero)
	s.d.Waiting = 0
	s.step(time.Second)
	s.d.Waiting = 35
	s.run(FallbackWakeDelay)
	s.want(0, ReasonAtZero)
	s.step(time.Second)
	s.want(1, ReasonWake)
	s.step(time.Second)
	s.want(4, ReasonPanic)

	s = newSimulation(t, zeroAfter10m(), 0)
	s.d.LoadKnown, s.d.Waiting = false, 3
	s.run(FallbackWakeDelay + time.Second)
	s.want(1, ReasonWake)
}

// TestStoppedByHand: a function that its owner scaled to zero stays there until the next
// request, also without scale-to-zero.
func TestStoppedByHand(t *testing.T) {
	spec := target10()
	spec.Min = 2
	spec.Schedule = &function.Schedule{Location: time.UTC, WakeUp: []function.TimeOfDay{function.TimeOfDay(9 * time.Hour)}}
	s := newSimulation(t, spec, 3)
	s.d.Running, s.d.Open = 5, 5
	s.run(time.Minute)
	s.d.Replicas = 0 // the pods finish their requests
	s.run(20 * time.Second)
	s.want(0, ReasonAtZero)
	s.d.Running, s.d.Open = 0, 0
	s.run(10 * time.Minute)
	s.want(0, ReasonAtZero)
	s.state = State{} // a new leader
	s.run(10 * time.Minute)
	s.want(0, ReasonAtZero)
	s.d.Backlog = 1
	s.run(FallbackWakeDelay + time.Second)
	s.want(2, ReasonWake)

	s = newSimulation(t, spec, 0)
	s.d.NeverScaled = true
	s.decide(0)
	s.want(2, ReasonReplicaBounds)
}

// TestDirectRequests: if pods may get requests that weir cannot count, an idle function is
// scaled down to min, but not to zero.
func TestDirectRequests(t *testing.T) {
	s := idleSimulation(t)
	s.spec.Min = 2
	s.d.Replicas, s.d.Started, s.d.ZeroBlocker = 5, 5, bypassed
	s.run(10*time.Minute - time.Second)
	s.want(2, ReasonSteady)
	s.run(time.Hour)
	s.want(2, ReasonZeroBlocked)
	s.d.ExternallyScaled = true
	s.run(time.Minute)
	s.want(2, ReasonZeroBlocked)
	s.d.ZeroBlocker = function.ScaleToZeroBlocker{}
	s.decide(time.Second)
	s.want(0, ReasonIdle)
}

// TestStopped: Spec.Stopped keeps a function at zero, whatever happens. Without
// scale-to-zero, it gets its replicas back afterwards.
func TestStopped(t *testing.T) {
	for name, change := range map[string]func(*simulation){
		"requests": func(s *simulation) { s.d.Running, s.d.Open, s.d.Waiting, s.d.Backlog = 50, 50, 50, 50 },
		"pods not read": func(s *simulation) {
			s.d.LoadKnown, s.d.Complete, s.d.PeersRead, s.d.UnreadPods = false, false, false, 1
		},
		"another autoscaler": func(s *simulation) { s.d.ExternallyScaled = true },
		"never scaled":       func(s *simulation) { s.d.NeverScaled, s.d.Replicas = true, 0 },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(t, target10(), 3)
			s.spec.Min = 2
			s.run(time.Minute)
			change(s)
			s.spec.Stopped = true
			s.run(10 * time.Second)
			s.want(0, ReasonStopped)
			s.d = Demand{LoadKnown: true, Complete: true, PeersRead: true}
			s.spec.Stopped = false
			s.decide(time.Second)
			s.want(2, ReasonReplicaBounds)
			s.spec.ScaleToZero = true
			s.decide(time.Second)
			s.want(0, ReasonAtZero)
		})
	}
}

func TestNewLeaderKeepsFunctionsAtZero(t *testing.T) {
	s := newSimulation(t, zeroAfter10m(), 0)
	s.d.LastEnd = noon.Add(-time.Second)
	s.decide(0)
	s.want(0, ReasonAtZero)
	s.run(time.Hour)
	s.want(0, ReasonAtZero)
	if d := s.last; d.ReadAll {
		t.Errorf("%+v", d)
	}
}

// TestScaledUpByHand: the idle time begins when replicas are requested.
func TestScaledUpByHand(t *testing.T) {
	s := newSimulation(t, zeroAfter10m(), 0)
	s.run(time.Hour)
	s.d.Replicas, s.d.Started = 1, 1
	s.decide(time.Second)
	if took := s.timeToZero(time.Hour); took != 10*time.Minute {
		t.Errorf("at zero after %s", took)
	}
}

func TestSchedule(t *testing.T) {
	spec := zeroAfter10m()
	spec.AtStart = 3
	spec.Schedule = &function.Schedule{
		Location: time.UTC,
		WakeUp:   []function.TimeOfDay{function.TimeOfDay(13 * time.Hour)},
		IdleTimeouts: []function.IdleTimeout{
			{From: 0, Timeout: 10 * time.Minute},
			{From: function.TimeOfDay(13 * time.Hour), Timeout: 2 * time.Hour},
			{From: function.TimeOfDay(20 * time.Hour), Timeout: time.Minute},
		},
	}
	s := newSimulation(t, spec, 0)
	s.run(time.Hour - time.Second)
	s.want(0, ReasonAtZero)
	s.step(time.Second)
	s.want(3, ReasonSchedule)
	// The idle time is two hours from 13:00 on.
	s.run(2 * time.Hour)
	if s.last.Replicas == 0 {
		t.Fatalf("at zero too early: %s", s.last.Explain())
	}
	s.step(time.Second)
	s.want(0, ReasonIdle)
	// It wakes once a day, even after the idle time has changed.
	s.runInSteps(5*time.Hour, time.Minute)
	s.want(0, ReasonAtZero)
	s.runInSteps(17*time.Hour-time.Minute, time.Minute)
	s.want(0, ReasonAtZero)
	s.run(time.Hour)
	s.want(1, ReasonSteady)

	// If the function has replicas at the wake-up time, that counts as activity.
	s = newSimulation(t, spec, 1)
	s.now = noon.Add(55 * time.Minute)
	s.d.Created = noon.Add(-time.Hour)
	s.run(10 * time.Minute)
	if d := s.last; d.Idle != 5*time.Minute || d.IdleAfter != 2*time.Hour {
		t.Errorf("%+v", d)
	}

	// A new leader wakes the function late, unless it would be idle again by now.
	for _, c := range []struct {
		hour   int
		want   int
		reason Reason
	}{{14, 3, ReasonSchedule}, {16, 0, ReasonAtZero}} {
		s = newSimulation(t, spec, 0)
		s.now = noon.Add(time.Duration(c.hour-12) * time.Hour)
		s.decide(0)
		s.want(c.want, c.reason)
	}

	// If somebody scales it to zero after the wake-up, it stays there.
	s = newSimulation(t, spec, 0)
	s.run(time.Hour + time.Minute)
	s.d.Replicas, s.d.Started = 0, 0
	s.run(time.Minute)
	s.want(0, ReasonAtZero)
}

// TestScaleToZeroWithSampling: all pods are read before scaling to zero. Requests that are
// discovered only then are old, and must not count as new activity. Otherwise a function
// with more pods than the sample would never be scaled to zero.
func TestScaleToZeroWithSampling(t *testing.T) {
	s := newSimulation(t, zeroAfter10m(), 10)
	s.spec.Min = 10
	// A pod in the sample had the first request, another pod the last one.
	first, last := noon.Add(5*time.Second), noon.Add(10*time.Second)
	fullReads, unreadRate := 0, 1.0
	step := func() {
		before := s.state
		s.d.Complete, s.d.LastStart, s.d.Rate = false, first, 0
		if s.now.Before(last) {
			s.d.Running = 1
		} else {
			s.d.Running = 0
		}
		if !s.decide(time.Second).ReadAll {
			return
		}
		fullReads++
		s.now, s.state = s.now.Add(-time.Second), before
		s.d.Complete, s.d.LastStart, s.d.Rate = true, last, unreadRate
		if !s.now.Before(last) {
			unreadRate = 0
		}
		s.decide(time.Second)
	}
	for s.now.Sub(last) < time.Hour && (s.now == noon || s.last.Replicas > 0) {
		step()
	}
	s.want(0, ReasonIdle)
	if took := s.now.Sub(last); took > 10*time.Minute+2*time.Second {
		t.Errorf("at zero %s after the last request", took)
	}
	if fullReads > 4 {
		t.Errorf("all pods were read %d times", fullReads)
	}
}

// A start may have to wait for old pods for longer than the idle time.
func TestScheduledStartIsNotForgotten(t *testing.T) {
	spec := zeroAfter10m()
	spec.Schedule = &function.Schedule{Location: time.UTC, WakeUp: []function.TimeOfDay{function.TimeOfDay(13 * time.Hour)}}
	s := newSimulation(t, spec, 0)
	s.run(time.Hour - time.Second)
	s.decide(time.Second)
	s.decide(time.Hour)
	s.want(1, ReasonSchedule)
	s.run(time.Hour)
	s.want(0, ReasonAtZero)
}

func backlogAtRate(by function.ScaleType, perSecond float64, service time.Duration) func(*function.Spec, *Demand) {
	return func(s *function.Spec, d *Demand) {
		s.Type, s.AsyncRate.PerSecond, d.Backlog, d.Service = by, perSecond, 1000, service
	}
}

func TestOneKilledPodDoesNotScaleToTheMaximum(t *testing.T) {
	d := Demand{LoadKnown: true, Replicas: 1, Started: 1, Running: 1, Calls: 1, Backlog: 40, CallsAfterOOMKill: 1}
	w := work{Demand: &d, spec: &function.Spec{}}
	if pods := w.occupiedPods(); pods != 2 {
		t.Errorf("the calls fill %v pods, although one new pod can take all of them", pods)
	}
}
