package main

import (
	"math"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func evenTrace(slots int, gap, duration, length time.Duration) *trace {
	t := &trace{slots: slots}
	for at := time.Duration(0); at <= length; at += gap {
		t.requests = append(t.requests, request{at, duration})
	}
	return t
}

// 16 requests run for five minutes, in pods with 2 slots. Then there are none.
func TestModelsFollowTheirRules(t *testing.T) {
	for _, c := range []struct {
		candidate
		want map[int]int // replicas by second
	}{
		{knativeCandidate, map[int]int{290: 12, 331: 6, 370: 1}},
		{hpaCandidate, map[int]int{280: 12, 320: 8, 570: 8, 620: 1}},
	} {
		s := evenTrace(2, time.Second/16, time.Second, 5*time.Minute).scenario(time.Second, 1)
		s.length, s.load = 11*time.Minute, noLoad
		r := simulate(c.apply(s))
		for second, want := range c.want {
			if got := r.snapshots[second].replicas; got != want {
				t.Errorf("%s: %d replicas after %d s, want %d", c.name, got, second, want)
			}
		}
	}
}

// After the warm-up, one request runs at once, one waits for 10 s, and one times out.
func TestScore(t *testing.T) {
	const at = traceWarmUp + time.Minute
	recorded := trace{slots: 1, requests: []request{{0, time.Second}, {at, 10 * time.Second}, {at, time.Hour}, {at, time.Second}}}
	s := recorded.scenario(time.Second, 1)
	s.labels = labels{"weir/max": "1"}
	const want = "| 1 s | weir | 60 | 66.7 % | 43.33 s | 10.0 s | 1 | 0 |\n"
	if got := simulate(s).score().row(s.startup, "weir"); got != want {
		t.Errorf("got %swant %s", got, want)
	}
}

func TestAtCost(t *testing.T) {
	run := func(proportion float64) score { return score{cost: 200 - 100*proportion, mean: proportion} }
	for cost, want := range map[float64]float64{50: 1, 100: 1, 140: 0.6, 500: 0.1} {
		if got := atCost(cost, run); math.Abs(got.mean-want) > 1e-9 || math.Abs(got.cost-run(want).cost) > 1e-9 {
			t.Errorf("at %g: %+v, want the proportion %g", cost, got, want)
		}
	}
}

func TestCompare(t *testing.T) {
	if _, err := compare([]*trace{evenTrace(10, time.Second, time.Second, traceWarmUp)}, 1); err == nil {
		t.Error("no error for a trace that ends within the warm-up")
	}
	d, err := compare([]*trace{evenTrace(10, time.Second, time.Second, 4*time.Minute)}, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.Files(diagrams, page); err != nil {
		t.Error(err)
	}
}

// The real programs serve every request, and the first waits for the handler's start.
func TestRealRun(t *testing.T) {
	t.Chdir("../../..") // the programs belong to the main module
	const startup = 200 * time.Millisecond
	s := evenTrace(10, 100*time.Millisecond, time.Millisecond, time.Second).excerpt(0, time.Second/2, startup, 1)
	s.warmUp, s.length = 0, time.Hour
	r := &realRun{scenario: s, program: programtest.BuildWeir(t), fwatchdog: programtest.BuildFwatchdog(t), log: t.Output()}
	if err := r.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := r.tally; len(got.waits) != 6 || slices.Max(got.waits) < startup || got.starts != 1 || got.podTime <= 0 {
		t.Errorf("%+v", got)
	}
}

// TestMain lets the test program be the handler of a real run.
func TestMain(m *testing.M) {
	if slices.Contains(os.Args, "-handler") {
		main()
		return
	}
	m.Run()
}
