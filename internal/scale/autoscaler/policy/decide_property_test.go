package policy

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// allReasons are those of Decide. The first eight change replicas.
var allReasons = []Reason{
	ReasonLoad, ReasonPanic, ReasonReplicaBounds, ReasonIdle, ReasonWake, ReasonSchedule, ReasonLostNode, ReasonUnhealthyPod,
	ReasonSteady, ReasonAtZero, ReasonNoData, ReasonExternallyScaled, ReasonFixedReplicas, ReasonStopped, ReasonZeroBlocked,
	ReasonNotAllPodsRead, ReasonPodMetricsMissing, ReasonPeerUnreachable, ReasonUnready, ReasonOldVersion, ReasonCallsRunning,
}

// source returns the random numbers that a test case is made of.
type source interface{ IntN(n int) int }

// bytesSource takes them from fuzzed bytes, and returns zeros after the last one.
type bytesSource struct{ left []byte }

func (b *bytesSource) IntN(n int) int {
	var v uint16
	if len(b.left) >= 2 {
		v, b.left = binary.LittleEndian.Uint16(b.left), b.left[2:]
	}
	return int(v) % n
}

func randomSpec(r source) *function.Spec {
	s := &function.Spec{
		Min: 1 + r.IntN(4), AtStart: r.IntN(6), ScaleToZero: r.IntN(3) > 0,
		ZeroAfter:  time.Duration(1+r.IntN(200)) * time.Second,
		Type:       []function.ScaleType{function.ScaleTypeCapacity, function.ScaleTypeRPS, function.ScaleTypeCPU, function.ScaleTypeQueue}[r.IntN(4)],
		Target:     float64(r.IntN(20)),
		Proportion: float64(1+r.IntN(10)) / 10,
	}
	s.Max = s.Min + r.IntN(30)
	if r.IntN(3) == 0 {
		s.DownWindow = time.Duration(r.IntN(200)) * time.Second
	}
	s.Stopped = r.IntN(20) == 0
	if r.IntN(2) == 0 {
		s.Schedule = &function.Schedule{Location: time.UTC,
			WakeUp:       []function.TimeOfDay{function.TimeOfDay(time.Duration(12*60+r.IntN(10)) * time.Minute)},
			IdleTimeouts: []function.IdleTimeout{{From: 0, Timeout: time.Duration(60+r.IntN(300)) * time.Second}}}
	}
	return s
}

func randomLoad(r source) float64 {
	switch r.IntN(12) {
	case 0:
		return float64(r.IntN(1000))
	case 1:
		return []float64{math.NaN(), math.Inf(1), math.Inf(-1), -1, math.MaxFloat64, 1e-300}[r.IntN(6)]
	case 2, 3, 4:
		return float64(r.IntN(400)) / 10
	}
	return 0
}

func randomDemand(r source, now time.Time, replicas int) Demand {
	d := Demand{
		Replicas: replicas, Started: max(0, replicas-r.IntN(3)),
		LoadKnown: r.IntN(8) > 0, Complete: r.IntN(4) > 0, PeersRead: r.IntN(8) > 0,
		UnreadyBusy: r.IntN(10) == 0, MaxInflight: r.IntN(3) * 5, SaturatedAt: r.IntN(8) / 6 * r.IntN(5), NeverScaled: r.IntN(4) == 0, Created: noon,
	}
	if r.IntN(4) == 0 {
		d.ZeroBlocker = bypassed
	}
	if r.IntN(10) == 0 {
		d.UnreadPods = 1 + r.IntN(3)
	}
	if r.IntN(20) == 0 {
		d.Started += r.IntN(30)
	}
	if r.IntN(3) > 0 { // else no requests
		d.Running, d.Rejected, d.Queued, d.Waiting = randomLoad(r), randomLoad(r), randomLoad(r), randomLoad(r)
		d.Backlog, d.Rate, d.CPU = randomLoad(r), randomLoad(r), randomLoad(r)
		d.Open = r.IntN(4) / 2 * r.IntN(5)
		d.Arrivals, d.Service = randomLoad(r), time.Duration(r.IntN(20)-2)*time.Second/10
	}
	for _, timestamp := range []*time.Time{&d.LastStart, &d.LastEnd, &d.LastWake} {
		if r.IntN(10) == 0 {
			*timestamp = now.Add(time.Duration(r.IntN(7200)-3600) * time.Second)
		}
	}
	return d
}

func randomStep(r source) time.Duration {
	switch r.IntN(16) {
	case 0:
		return 0
	case 1:
		return -time.Duration(r.IntN(7200)) * time.Second
	case 2:
		return time.Duration(r.IntN(600)) * time.Second
	case 3:
		return time.Duration(r.IntN(1000)) * time.Millisecond
	}
	return time.Second
}

// checkRandomLoad calls Decide with random arguments over time, and checks every
// decision.
func checkRandomLoad(t *testing.T, r source, ticks int, seen map[Reason]int) {
	spec := randomSpec(r)
	autoscaled, fixed := r.IntN(8) == 0, r.IntN(16) == 0
	losesNodes := spec.Max%4 == 0
	now, replicas := noon, r.IntN(3)*r.IntN(6)
	var s State
	k := deployment{hasCalls: r.IntN(3) == 0}
	defer func() {
		if t.Failed() {
			t.Logf("spec %+v", *spec)
		}
	}()
	var idle time.Duration // since the last activity
	quiet := r.IntN(300)
	for tick := range ticks {
		step := randomStep(r)
		now = now.Add(step)
		if tick > 0 {
			idle += max(0, step)
		}
		if r.IntN(40) == 0 {
			replicas = r.IntN(40) // changed by somebody else
		}
		if r.IntN(60) == 0 {
			spec.Max = spec.Min + r.IntN(30)
		}
		k.scale(replicas, ScaleDown{}, true)
		k.advance(r)
		d := randomDemand(r, now, replicas)
		if quiet--; quiet > 0 {
			d = Demand{Replicas: d.Replicas, Started: d.Started, LoadKnown: d.LoadKnown, Complete: d.Complete, PeersRead: d.PeersRead, UnreadPods: d.UnreadPods, UnreadyBusy: d.UnreadyBusy, Created: noon}
		} else if r.IntN(30) == 0 {
			quiet = r.IntN(300)
		}
		d.ExternallyScaled, d.Fixed = autoscaled, fixed
		if losesNodes && tick%50 > 30 {
			d.Lost = min(tick/3%4, d.Replicas)
		}
		if spec.Max%3 == 0 && tick%70 > 40 {
			d.Unhealthy, d.FixedOrder = min(tick/5%3, (d.Replicas-d.Lost)/2), spec.Max%2 == 0
		}
		k.describe(r, &d)
		if d.active() {
			idle = 0
		}
		got, plan, next := Decide(now, spec, &d, s)
		broken := append(violations(spec, &d, got, idle, next.replacements.replicas > 0), summaryViolations(got)...)
		checkDeterministic(t, arguments{now, spec, &d, s}, got, next)
		checkMonotonic(t, r, arguments{now, spec, &d, s}, got)
		s = next
		seen[got.Reason]++
		if r.IntN(8) > 0 { // else the write failed
			replicas = got.Replicas
			broken = append(broken, k.apply(spec, &d, got, plan)...)
		}
		if len(broken) > 0 {
			t.Fatalf("tick %d: %q\ndemand %+v\ndecision %+v\n%s", tick, broken, d, got, got.Explain())
		}
	}
}

// ruleList has the names of rules that do not hold.
type ruleList []string

func (l *ruleList) check(name string, holds bool) {
	if !holds {
		*l = append(*l, name)
	}
}

// violations returns the rules that a decision violates. spare: some replicas are lost, unhealthy or extra.
func violations(spec *function.Spec, d *Demand, got Decision, idle time.Duration, spare bool) (broken ruleList) {
	least := max(1, spec.Min)
	complete := d.Complete && d.PeersRead && d.UnreadPods == 0 && !d.UnreadyBusy
	known := d.LoadKnown && !d.ExternallyScaled && !d.Fixed
	toZero := got.Replicas == 0 && d.Replicas > 0
	changes := slices.Contains(allReasons[:8], got.Reason)
	mustWait := spare || d.Pods.OldVersion != nil || d.Pods.MayCutCalls
	rule := broken.check
	rule("the reason is one of Reasons", slices.Contains(allReasons, got.Reason))
	rule("the reason shows whether replicas change", changes == got.ChangesReplicas() || spec.Stopped)
	rule("not below min", spec.Stopped || got.Replicas >= least || got.Wanted == 0 && (spec.ScaleToZero || d.Replicas == 0) || d.ExternallyScaled || d.Fixed)
	rule("not above max", got.Replicas <= max(least, spec.Max) || got.Replicas == d.Replicas && (!known || !complete) || mustWait && got.Replicas <= d.Replicas)
	rule("not to zero with requests", spec.Stopped || !toZero || !d.active())
	rule("to zero only after the idle time", spec.Stopped || !toZero || spec.ScaleToZero && !d.Fixed && idle >= got.IdleAfter && got.Idle >= got.IdleAfter)
	rule("not down without complete data", spec.Stopped || got.Replicas >= d.Replicas || complete)
	rule("not down in panic mode", got.Replicas >= d.Replicas || !got.InPanicMode || toZero || d.Replicas > spec.Max || spare)
	rule("not below half", got.Replicas >= d.Started/2 || got.Replicas >= min(d.Replicas, spec.Max) || toZero || got.Replicas == spec.Max || spare)
	rule("externally scaled: only to and from zero", !d.ExternallyScaled || !got.ChangesReplicas() || got.Replicas == 0 || d.Replicas == 0)
	rule("stopped: at zero", !spec.Stopped || d.Fixed || got.Replicas == 0 || d.Pods.MayCutCalls && d.Open > 0)
	rule("fixed: no change", !d.Fixed || !got.ChangesReplicas())
	rule("without data only up to min", d.LoadKnown || got.Replicas == d.Replicas || got.Replicas == 0 || got.Replicas == least || d.Replicas == 0 || spare)
	rule("not down to the lost pods", got.Replicas >= d.Replicas || toZero || got.Replicas >= least+d.Lost)
	return broken
}

// arguments are those of a call of Decide.
type arguments struct {
	now  time.Time
	spec *function.Spec
	d    *Demand
	s    State
}

func (a arguments) decide() (Decision, State) {
	d, _, next := Decide(a.now, a.spec, a.d, a.s)
	return d, next
}

// checkDeterministic: the same arguments give the same result, even after other calls
// with the same State and with the next one.
func checkDeterministic(t *testing.T, m arguments, got Decision, next State) {
	t.Helper()
	other := *m.d
	other.Running, other.Rate, other.CPU, other.LoadKnown, other.Replicas = 33, 33, 33, true, m.d.Replicas+1
	Decide(m.now.Add(time.Second), m.spec, &other, m.s)
	Decide(m.now.Add(time.Second), m.spec, &other, next)
	again, nextAgain := m.decide()
	if again.Load != got.Load { // NaN would not equal itself
		t.Fatalf("load %g, then %g", got.Load, again.Load)
	}
	if !reflect.DeepEqual(again, got) || !reflect.DeepEqual(nextAgain, next) {
		t.Fatalf("different results:\n%+v\n%+v\n%+v\n%+v", got, again, next, nextAgain)
	}
}

// checkMonotonic: more load never results in fewer replicas.
func checkMonotonic(t *testing.T, r source, m arguments, got Decision) {
	t.Helper()
	more := *m.d
	for _, load := range []*float64{&more.Running, &more.Rejected, &more.Queued, &more.Waiting, &more.Backlog, &more.Rate, &more.CPU, &more.Arrivals} {
		if math.IsNaN(*load) || *load < 0 { // +Inf stays: it is no valid load, but counts as activity
			*load = 0
		}
		if r.IntN(2) == 0 {
			*load += float64(r.IntN(50))
		}
	}
	more.Open += r.IntN(2)
	with := m
	with.d = &more
	if grown, _ := with.decide(); grown.Replicas < got.Replicas {
		t.Fatalf("%d replicas, but %d for more load:\n%+v\n%+v\n%+v\n%+v", got.Replicas, grown.Replicas, *m.d, more, got, grown)
	}
}

//test:slow
func TestDecideWithRandomLoad(t *testing.T) {
	seen := map[Reason]int{}
	for seed := range uint64(programtest.Rounds(100, 100, 2000)) {
		checkRandomLoad(t, rand.New(rand.NewPCG(seed, 3)), 300, seen)
	}
	for _, r := range allReasons {
		if seen[r] < 3 {
			t.Errorf("reason %q occurred %d times: it is not tested", r, seen[r])
		}
	}
}

func FuzzDecide(f *testing.F) {
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 4))
		data := make([]byte, 400)
		for i := range data {
			data[i] = byte(r.Uint32())
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		checkRandomLoad(t, &bytesSource{data}, min(60, len(data)/20+1), map[Reason]int{})
	})
}

// TestAllocations: weir evaluates thousands of functions every second.
func TestAllocations(t *testing.T) {
	for _, c := range loads {
		s := c.simulation(t)
		if got := testing.AllocsPerRun(200, func() { s.decide(time.Second) }); got > c.allocs {
			t.Errorf("%s: %g allocations per decision, expected at most %g", c.name, got, c.allocs)
		}
	}
}

var loads = []struct {
	name       string
	allocs     float64
	simulation func(*testing.T) *simulation
}{
	{"zero", 0, func(t *testing.T) *simulation { return newSimulation(t, zeroAfter10m(), 0) }},
	{"idle", 0, func(t *testing.T) *simulation { return newSimulation(t, target10(), 1) }},
	{"busy", 1, func(t *testing.T) *simulation {
		spec := zeroAfter10m()
		spec.DownWindow = 5 * time.Minute
		return steadySimulation(t, spec, 10, 100)
	}},
}

func BenchmarkDecide(b *testing.B) {
	for _, c := range loads {
		b.Run(c.name, func(b *testing.B) {
			s := c.simulation(&testing.T{})
			b.ReportAllocs()
			for b.Loop() {
				s.decide(time.Second)
			}
		})
	}
}
