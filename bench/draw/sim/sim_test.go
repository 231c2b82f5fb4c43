package main

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/test/support/programtest"
)

const (
	diagrams = "../../scaling"
	page     = "../../simulations.md"
)

// simulated has the result of each scenario, calculated once for all tests.
var simulated = func() map[string]func() *result {
	all := map[string]func() *result{}
	for _, s := range scenarios {
		all[s.name] = sync.OnceValue(func() *result { return simulate(s.withDefaults()) })
	}
	return all
}()

// quick scenarios have few requests. The others are skipped in short mode and with the race
// detector. It makes a simulation ten times slower, and a simulation has only one goroutine.
var quick = []string{"spike", "trickle", "burst", "queue"}

func resultOf(t *testing.T, name string) *result {
	t.Helper()
	if programtest.Race && !slices.Contains(quick, name) {
		t.Skip("simulates hundreds of thousands of requests")
	}
	return simulated[name]()
}

// The bounds are a little above the current results. They show whether a change of
// the autoscaler makes the scaling worse.
func TestScalingBounds(t *testing.T) {
	bounds := map[string]struct {
		overshoot        float64       // peak replicas ÷ peak needed replicas
		directionChanges int           // changes between scaling up and down
		rejected         float64       // share of the requests
		shortage         time.Duration // too few pods for the load
		wait             time.Duration // p99, for a pod
		podSeconds       float64       // ÷ needed pod-seconds; 0 is unbounded
	}{
		"step":            {3, 2, 0, 10 * time.Second, 5 * time.Second, 1.5},
		"spike":           {2.5, 3, 0, 10 * time.Second, 6 * time.Second, 6},
		"ramp":            {1.5, 12, 0, 12 * time.Second, time.Second, 1.3},
		"sawtooth":        {1.5, 20, 0, 13 * time.Second, 2 * time.Second, 1.7},
		"sawtooth-window": {2.2, 6, 0, 15 * time.Second, time.Second, 3},
		"trickle":         {1, 20, 0, 4 * time.Second, 3 * time.Second, 0},
		"burst":           {1.05, 1, 0, 4 * time.Second, 3500 * time.Millisecond, 0},
		// A pod for each ten async calls would be a hundred pods, which would start
		// when the work is done.
		"queue":   {1.05, 1, 0, 12 * time.Second, 11 * time.Second, 3},
		"clients": {1.05, 4, 0, 30 * time.Second, time.Second, 1.2},
		// Pods that take 30 s to start find requests of 30 s waiting. To process them
		// soon takes more pods than the load.
		"slow": {4.5, 2, 0, 45 * time.Second, 35 * time.Second, 3},
		// A Service sends requests to full pods although others have free slots.
		"bypass": {1.1, 3, 0.12, 15 * time.Second, 0, 1.2},
		// Every waiting request counts as needed here, so it is a success to stay far below that.
		"gpu-trickle":     {1, 3, 0, 70 * time.Second, 64 * time.Second, 2.6},
		"gpu-steady":      {1, 3, 0, 97 * time.Second, 65 * time.Second, 2.8},
		"gpu-burst":       {1, 3, 0, 94 * time.Second, 93 * time.Second, 1.8},
		"gpu-warm-burst":  {1, 1, 0, 82 * time.Second, 81 * time.Second, 2.9},
		"gpu-clients":     {1, 3, 0, 75 * time.Second, time.Second, 1.2},
		"gpu-batch":       {1, 3, 0, 97 * time.Second, 96 * time.Second, 1.75},
		"gpu-small-batch": {0.2, 3, 0, 70 * time.Second, 46 * time.Second, 3.6},
		"gpu-stream":      {1, 3, 0, 99 * time.Second, 47 * time.Second, 3.6},
	}
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			bound, ok := bounds[s.name]
			if !ok {
				t.Fatal("no bounds")
			}
			r := resultOf(t, s.name)
			replicas, needed := r.peaks()
			if got := float64(replicas) / float64(needed); got > bound.overshoot {
				t.Errorf("%d replicas where %d were needed: %.2f, at most %g", replicas, needed, got, bound.overshoot)
			}
			if got := r.directionChanges(); got > bound.directionChanges {
				t.Errorf("%d changes of direction, at most %d", got, bound.directionChanges)
			}
			if got := r.rejectedShare(); got > bound.rejected {
				t.Errorf("%.4f of the requests rejected, at most %g", got, bound.rejected)
			}
			if got := r.shortage(); got > bound.shortage {
				t.Errorf("too few pods for %s, at most %s", got, bound.shortage)
			}
			if got := r.waitQuantile(0.99); got > bound.wait {
				t.Errorf("p99 of the wait %s, at most %s", got, bound.wait)
			}
			podSeconds, neededSeconds := r.podSeconds()
			if got := podSeconds / neededSeconds; bound.podSeconds > 0 && got > bound.podSeconds {
				t.Errorf("%.0f pod-seconds where %.0f were needed: %.2f, at most %g", podSeconds, neededSeconds, got, bound.podSeconds)
			}

			// The simulation itself: every request was started or rejected.
			if len(r.waits)+r.rejected != r.requests || r.requests == 0 {
				t.Errorf("%d requests, %d started, %d rejected", r.requests, len(r.waits), r.rejected)
			}
			for _, s := range r.snapshots {
				if s.replicas > r.spec.Max || s.replicas < r.spec.Min && !r.spec.ScaleToZero {
					t.Errorf("%d replicas at %s", s.replicas, s.at)
				}
			}
		})
	}
}

// The bounds do not depend on the random numbers.
func TestOtherSeeds(t *testing.T) {
	for _, s := range scenarios {
		if s.name != "spike" && s.name != "burst" {
			continue
		}
		for seed := range programtest.Rounds(1, 2, 100) {
			s := s.withDefaults()
			s.seed = 100 + uint64(seed)
			r := simulate(s)
			if replicas, needed := r.peaks(); float64(replicas) > 2.6*float64(needed) || r.rejected > 0 || r.directionChanges() > 4 || r.shortage() > 12*time.Second {
				t.Errorf("%s, seed %d: %d replicas for %d, %d rejected, %d changes of direction, too few pods for %s", s.name, s.seed, replicas, needed, r.rejected, r.directionChanges(), r.shortage())
			}
		}
	}
}

func TestSimulationIsReproducible(t *testing.T) {
	first, second := resultOf(t, "queue"), simulate(resultOf(t, "queue").scenario)
	if !reflect.DeepEqual(first.snapshots, second.snapshots) || !reflect.DeepEqual(first.waits, second.waits) || !reflect.DeepEqual(first.draw(), second.draw()) {
		t.Error("two simulations of one scenario differ")
	}
}

// With a request every 90 seconds and zero-after at 60, each request wakes the
// function and waits only until a pod has started.
func TestScaleToZeroAndWake(t *testing.T) {
	r := resultOf(t, "trickle")
	idle := 0
	for _, d := range r.decisions {
		if d.Reason == policy.ReasonIdle && d.Replicas == 0 {
			idle++
		} else {
			t.Errorf("%d → %d replicas because of %q, although the gateway wakes the function", d.From, d.Replicas, d.Reason)
		}
	}
	if r.wakes != 10 || idle < 9 || r.requests != 10 || len(r.waits) != 10 {
		t.Errorf("%d wake-ups, scaled to zero %d times, %d of %d requests started", r.wakes, idle, len(r.waits), r.requests)
	}
	if longest := r.waits[len(r.waits)-1]; longest > r.startup*6/5+decisionInterval {
		t.Errorf("a request waited %s for a pod that takes %s to start", longest, r.startup)
	}
}

// A burst at zero replicas causes one wake-up, and one decision for all replicas
// that it needs.
func TestBurstAtZeroReplicas(t *testing.T) {
	r := resultOf(t, "burst")
	if r.wakes != 1 || len(r.decisions) == 0 || r.decisions[0].From != 1 || r.decisions[0].Replicas != 34 || r.decisions[0].Reason != policy.ReasonPanic {
		t.Errorf("%d wake-ups, then %+v", r.wakes, r.decisions[:min(1, len(r.decisions))])
	}
	if len(r.waits) != 300 {
		t.Errorf("%d of 300 requests started", len(r.waits))
	}
}

// The replicas do not follow the random fluctuations of a constant load. If the load
// is exactly between two numbers of replicas, that takes a down-window.
func TestConstantLoad(t *testing.T) {
	for _, c := range []struct {
		load   float64
		window string
		turns  int
	}{{85, "off", 0}, {90, "3m", 2}} {
		s := scenario{name: "constant", seed: 10, length: 10 * time.Minute, replicas: 10, peak: c.load,
			load: func(time.Duration) float64 { return c.load }, labels: labels{"weir/down-window": c.window}}
		if programtest.Race {
			s.length = 3 * time.Minute
		}
		r := simulate(s.withDefaults())
		for _, s := range r.snapshots {
			if s.replicas < 10 || s.replicas > 11 {
				t.Fatalf("%d replicas at %s for a load of %g", s.replicas, s.at, c.load)
			}
		}
		// A new leader begins in panic mode, which does follow the short average.
		r.snapshots = r.snapshots[2*policy.StableWindow/decisionInterval:]
		if r.directionChanges() > c.turns {
			t.Errorf("%d changes of direction at a load of %g", r.directionChanges(), c.load)
		}
	}
}

// The diagrams and the table in simulations.md must be those of the current code, and the
// document must show all diagrams.
func TestDocument(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("other architectures round the last digits differently")
	}
	var all []*result
	for _, s := range scenarios {
		all = append(all, resultOf(t, s.name))
	}
	files, err := content(all).Files(diagrams, page)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range files {
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is out of date: run make sim (%v)", filepath.Base(path), err)
		}
		if path != page && !bytes.Contains(text, []byte("](scaling/"+filepath.Base(path)+")")) {
			t.Errorf("the document does not show %s", path)
		}
	}
}

func TestDraw(t *testing.T) {
	for _, name := range quick {
		diagram, err := resultOf(t, name).draw().Draw()
		if err != nil {
			t.Fatal(err)
		}
		for decoder := xml.NewDecoder(bytes.NewReader(diagram)); ; {
			if _, err := decoder.Token(); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if bytes.Contains(diagram, []byte("NaN")) || bytes.Contains(diagram, []byte("Inf")) {
			t.Errorf("%s has invalid points", name)
		}
	}
}

func TestTicks(t *testing.T) {
	for _, c := range []struct {
		highest float64
		last    float64
		n       int
	}{{4, 4, 5}, {12, 12, 7}, {34, 30, 4}, {100, 100, 6}, {94, 80, 5}} {
		got := ticks(c.highest, 6)
		if last := got[len(got)-1]; len(got) != c.n || math.Abs(last-c.last) > 1e-9 {
			t.Errorf("%g: %v", c.highest, got)
		}
	}
}
