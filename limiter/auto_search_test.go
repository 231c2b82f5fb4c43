package limiter

import (
	"math/rand/v2"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// handlerModel simulates a handler and its load.
type handlerModel struct {
	// duration of a request in seconds, and the share that times out, for a
	// number of requests in flight.
	duration func(inFlight float64) float64
	timedOut func(inFlight float64) float64
	// load is the highest number of requests that clients have in flight.
	load float64
}

const overload = 1e6 // more load than any limit

// tick returns the sample of a tenth of a second under a limit.
func (h handlerModel) tick(limit int) sample {
	n := min(float64(limit), h.load)
	if n == 0 {
		return sample{seconds: 0.1}
	}
	duration := h.duration(n)
	ended := n / duration * 0.1
	s := sample{seconds: 0.1, running: n * 0.1, ended: ended, duration: ended * duration, durationSq: ended * duration * duration}
	if h.load >= float64(limit) {
		s.full = ended
	}
	if h.timedOut != nil {
		s.timedOut = ended * h.timedOut(n)
	}
	return s
}

// run simulates some seconds and returns the best known limit.
func (c *limitSearch) run(seconds int, h handlerModel, guardTripped bool) int {
	limit := c.keepLimit().limit
	for range seconds * 10 {
		limit = c.tick(h.tick(limit), guardTripped).limit
	}
	return c.limit
}

// slots is the duration of a handler with n slots of 10 ms, in which the other
// requests wait.
func slots(n float64) func(float64) float64 {
	return func(inFlight float64) float64 { return 0.01 * max(1, inFlight/n) }
}

func TestLimitSearch(t *testing.T) {
	tests := []struct {
		name     string
		start    int
		handler  handlerModel
		seconds  int
		min, max int // of the best known limit
	}{
		{"eight slots", 4, handlerModel{duration: slots(8), load: overload}, 15, 8, 10},
		{"eight slots, start far above", 200, handlerModel{duration: slots(8), load: overload}, 30, 8, 10},
		{"one slot", 4, handlerModel{duration: slots(1), load: overload}, 15, 1, 1},
		{"a hundred slots", 4, handlerModel{duration: slots(100), load: overload}, 15, 100, 125},
		{"unlimited", 4, handlerModel{duration: slots(overload), load: overload}, 8, 200, 200},
		{"unlimited, start at 1", 1, handlerModel{duration: slots(overload), load: overload}, 10, 200, 200},
		{"limit not reached", 50, handlerModel{duration: slots(8), load: 20}, 60, 50, 50},
		{"no traffic", 50, handlerModel{duration: slots(8)}, 60, 50, 50},
		{"grows only while it is reached", 4, handlerModel{duration: slots(overload), load: 30}, 60, 31, 64},
		{"throughput falls beyond sixteen", 4, handlerModel{duration: func(n float64) float64 {
			return 0.02 * max(1, n*n/256)
		}, load: overload}, 20, 14, 18},
		{"timeouts beyond eight", 64, handlerModel{duration: slots(overload), load: overload, timedOut: func(n float64) float64 {
			return max(0, 1-8/n)
		}}, 30, 8, 10},
		{"timeouts independent of the limit", 64, handlerModel{duration: slots(overload), load: overload, timedOut: func(float64) float64 {
			return 0.2
		}}, 30, 200, 200},
		{"only timeouts", 64, handlerModel{duration: slots(8), load: overload, timedOut: func(float64) float64 { return 1 }}, 30, 1, 1},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c := newLimitSearch(test.start, 200)
			if got := c.run(test.seconds, test.handler, false); got < test.min || got > test.max {
				t.Errorf("limit %d after %d s, want %d to %d", got, test.seconds, test.min, test.max)
			}
		})
	}
}

func TestLimitSearchFollowsChanges(t *testing.T) {
	c := newLimitSearch(4, 200)
	for _, phase := range []struct {
		name     string
		handler  handlerModel
		seconds  int
		min, max int
	}{
		{"eight slots", handlerModel{duration: slots(8), load: overload}, 60, 8, 10},
		{"ten times slower", handlerModel{duration: func(n float64) float64 { return 10 * slots(8)(n) }, load: overload}, 60, 8, 10},
		{"as before", handlerModel{duration: slots(8), load: overload}, 60, 8, 10},
		{"no traffic", handlerModel{duration: slots(8)}, 3600, 8, 10},
		{"two slots", handlerModel{duration: slots(2), load: overload}, 20, 2, 3},
		{"sixteen slots", handlerModel{duration: slots(16), load: overload}, 30, 15, 20},
	} {
		if got := c.run(phase.seconds, phase.handler, false); got < phase.min || got > phase.max {
			t.Fatalf("%s: limit %d, want %d to %d", phase.name, got, phase.min, phase.max)
		}
	}
}

func TestLimitSearchWithTrippedGuard(t *testing.T) {
	h := handlerModel{duration: slots(1000), load: 1000}
	c := newLimitSearch(100, 200)
	if got := c.run(5, h, true); got < 57 || got > 64 { // 90, 81, 72, 64, 57
		t.Errorf("limit %d after 5 s with a tripped guard, want about 60", got)
	}
	if got := c.run(100, h, true); got != 1 {
		t.Errorf("limit %d after 105 s with a tripped guard, want 1", got)
	}
	if got := c.run(30, h, false); got != 200 {
		t.Errorf("limit %d after the guard cleared, want 200", got)
	}
	idle := newLimitSearch(100, 200)
	if got := idle.run(60, handlerModel{duration: slots(1000), load: 20}, true); got != 100 {
		t.Errorf("limit %d with a tripped guard and few requests in flight, want 100", got)
	}
}

// The trial of a higher limit ends within tenths of a second if it clearly costs
// responses, and otherwise lasts for a whole window.
func TestHarmfulTrialEndsEarly(t *testing.T) {
	steep := func(n float64) float64 { return 0.02 * max(1, n*n/64) }
	for _, test := range []struct {
		name     string
		duration func(float64) float64
		min, max int // ticks
	}{
		{"harmful", steep, 1, 2},
		{"harmless", slots(8), 10, 12},
	} {
		h, c := handlerModel{duration: test.duration, load: 1000}, newLimitSearch(8, 200)
		ticks := 0
		for limit := 8; ticks < 100; {
			d := c.tick(h.tick(limit), false)
			if limit != 8 {
				ticks++
			}
			if limit = d.limit; d.cause == CauseRevert {
				break
			}
		}
		if ticks < test.min || ticks > test.max {
			t.Errorf("%s: the trial ended after %d ticks, want %d to %d", test.name, ticks, test.min, test.max)
		}
	}
}

// With any samples, the limit stays between 1 and highest. Without traffic it does
// not change.
//
//test:model
func TestLimitSearchWithRandomSamples(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 5))
	value := func() float64 {
		switch random.IntN(4) {
		case 0:
			return 0
		case 1:
			return random.Float64()
		case 2:
			return float64(random.IntN(1000))
		}
		return random.ExpFloat64() * 1e6
	}
	for range programtest.Rounds(20, 50, 3000) {
		highest := 1 + random.IntN(1+random.IntN(MaxLimit))
		c := newLimitSearch(1+random.IntN(highest), highest)
		for range 1000 {
			s := sample{
				seconds: random.Float64(), running: value(), ended: value(), full: value(),
				timedOut: value(), duration: value(), durationSq: value(),
			}
			d := c.tick(s, random.IntN(50) == 0)
			if d.limit < 1 || d.limit > highest || c.limit < 1 || c.limit > highest {
				t.Fatalf("limit %d (best %d) of at most %d after %+v", d.limit, c.limit, highest, s)
			}
		}
		c.trial, c.settle, c.current = 0, 0, sample{}
		before := c.limit
		for range 100 {
			if d := c.tick(sample{seconds: 0.1}, false); d.limit != before {
				t.Fatalf("limit %d became %d without traffic", before, d.limit)
			}
		}
	}
}
