package local

import (
	"os"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/local/capacity"
)

func (s *fixture) need(name string) int64 { return s.fleet.Get(ref(name)).Function().Memory.NeedBytes }

func (s *fixture) runUntilMeasured(name string) {
	s.scale(name, 1)
	eventually(s.t, "the size of "+name, func() string {
		if s.need(name) == 0 {
			return "it is unknown"
		}
		return ""
	})
}

func TestSizesOutlastARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cached := func(c *Config) { c.CacheDir = dir }
	s := newFixture(t, "functions:\n  same: {fprocess: cat}\n  changed: {fprocess: cat}\n").open(cached)
	s.runUntilMeasured("same")
	s.runUntilMeasured("changed")
	s.stop()
	s.write("functions:\n  same: {fprocess: cat}\n  changed: {fprocess: sort}\n")
	s.open(cached)
	if s.need("same") == 0 || s.need("changed") != 0 {
		t.Errorf("the same program needs %d bytes, and the changed one %d", s.need("same"), s.need("changed"))
	}
}

func TestUnwritableSizeCache(t *testing.T) {
	t.Parallel()
	newFixture(t, "functions:\n  a: {fprocess: cat}\n").open(func(c *Config) { c.CacheDir = c.Stack }).runUntilMeasured("a")
}

func TestDamagedSizesAreIgnored(t *testing.T) {
	dir := t.TempDir()
	c := openPeakMemoryCache(dir, "stack.yaml")
	if err := c.write(nil); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int64{
		`{"version":1,"peaks":{"a":5}}`:                   5,
		`{"version":2,"peaks":{"a":5}}`:                   0,
		`{"version":1,"peaks":{"a":5`:                     0,
		`{"version":1,"peaks":{"a":-5}}`:                  0,
		`{"version":1,"peaks":{"a":9000000000000000000}}`: 0,
		`{"version":1}`:                                   0,
		``:                                                0,
	} {
		if err := os.WriteFile(c.path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := openPeakMemoryCache(dir, "stack.yaml").peaks["a"]; got != want {
			t.Errorf("%s: got %d, want %d", text, got, want)
		}
	}
}

func TestRunWithoutAResponseShowsTheSize(t *testing.T) {
	for name, c := range map[string]struct {
		startTime    time.Duration
		before, want int64
	}{
		"ready":                     {time.Second, 0, 50},
		"never ready":               {0, 0, 0},
		"larger when it has served": {time.Second, 80, 80},
	} {
		w := &workload{def: &functionDefinition{}, memory: memoryState{peak: c.before}}
		s := &memoryReservation{scheduler: &scheduler{}, replica: &replica{workload: w, def: w.def}, phase: capacity.PhaseRunning, start: warmupGrowingAwaitingRequest, startTime: c.startTime}
		s.recordMeasurement(&memoryMeasurement{bytes: 50}, time.Now())
		s.release()
		if w.memory.peak != c.want {
			t.Errorf("%s: got %d, want %d", name, w.memory.peak, c.want)
		}
	}
}
