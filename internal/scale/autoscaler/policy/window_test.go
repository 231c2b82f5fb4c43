package policy

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestWindowMean compares the means with the exact integral of the load. They are
// equal if all records are at whole seconds. Otherwise they differ by how the load is
// distributed within the oldest second.
func TestWindowMean(t *testing.T) {
	for seed := range uint64(programtest.Rounds(40, 200, 5000)) {
		r := rand.New(rand.NewPCG(seed, 1))
		whole := seed%2 == 0
		type part struct {
			from, to time.Duration
			load     float64
		}
		var parts []part
		var w loadWindow
		at := time.Duration(r.IntN(100)) * time.Second
		start := at
		for range 300 {
			step := time.Duration(r.IntN(4)) * time.Second
			if !whole {
				step = time.Duration(r.Int64N(int64(3 * time.Second)))
			}
			if r.IntN(50) == 0 {
				step *= 40
			}
			load := float64(r.IntN(5) * r.IntN(5))
			if len(parts) == 0 {
				step = 0
				parts = append(parts, part{at - firstReadingSpan, at, load})
			} else {
				parts = append(parts, part{at, at + step, load})
			}
			at += step
			w = w.record(at, load)
			for _, span := range []time.Duration{PanicWindow, StableWindow} {
				begin := max(at-span, start-firstReadingSpan)
				var sum float64
				for _, p := range parts {
					if p.to > begin {
						sum += p.load * (p.to - max(begin, p.from)).Seconds()
					}
				}
				want, allowed := sum/(at-begin).Seconds(), 1e-9
				if !whole {
					allowed = 16 * min(1, time.Second.Seconds()/(at-begin).Seconds())
				}
				if got := w.mean(at, span); math.Abs(got-want) > allowed {
					t.Fatalf("seed %d at %s: mean of %s is %g, want %g", seed, at, span, got, want)
				}
			}
		}
	}
}

// TestWindowWithoutLoad: a window uses no memory if there was no load, or if the load is
// older than the window.
func TestWindowWithoutLoad(t *testing.T) {
	var w loadWindow
	for at := range 100 {
		if w = w.record(time.Duration(at)*time.Second, 0); w.sums != nil {
			t.Fatal("memory is used without load")
		}
	}
	w = w.record(100*time.Second, 6)
	if got := w.mean(100*time.Second, PanicWindow); got != 1 {
		t.Errorf("mean %g, expected 1: seconds without load must count", got)
	}
	for at := 101; w.sums != nil; at++ {
		if w = w.record(time.Duration(at)*time.Second, 0); at > 200 {
			t.Fatal("memory is used without load")
		}
	}
}

// TestMaxWindow compares the maximum with that of the whole history.
func TestMaxWindow(t *testing.T) {
	for seed := range uint64(programtest.Rounds(40, 200, 5000)) {
		r := rand.New(rand.NewPCG(seed, 2))
		span := time.Duration(1+r.IntN(120)) * time.Second
		var d maxWindow
		var history []recommendation
		var at time.Duration
		for range 300 {
			at += time.Duration(r.Int64N(int64(5 * time.Second)))
			n := r.IntN(1 + r.IntN(30))
			history = append(history, recommendation{n, at})
			before, highest := d, d.max()
			d = d.record(at, n, span)
			want := 0
			for _, h := range history {
				if at-h.at < span {
					want = max(want, h.replicas)
				}
			}
			if d.max() != want {
				t.Fatalf("seed %d at %s: %d, want %d", seed, at, d.max(), want)
			}
			before.record(at, 1000, span)
			before.record(at, 0, span)
			if before.max() != highest || d.max() != want {
				t.Fatal("recording in a copy changed the original")
			}
			if len(d.past) > 30 {
				t.Fatalf("%d entries, want at most one for each of 30 numbers", len(d.past))
			}
		}
	}
}
