package guard

import (
	"testing"
	"testing/synctest"
)

func TestMemoryPeakLeavesOutWhatTheStartHasLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unwatched, _ := runGuard(t)
		if share, ok := unwatched.MemoryPeak(); ok {
			t.Errorf("without a guard for memory, the peak is %v", share)
		}
		memory := new(fakeSource)
		memory.set(0, 1024)
		g, _ := runGuard(t, &resourceMonitor{kind: Memory, threshold: threshold(t, "90%"), source: memory})
		expect := func(when string, used uint64, want float64) {
			t.Helper()
			memory.set(used, 1024)
			g.SampleNow()
			if share, ok := g.MemoryPeak(); !ok || share != want {
				t.Errorf("%s: the peak is %v (%v), want %v", when, share, ok, want)
			}
		}
		expect("while a model loads", 900, 0)
		expect("when it has loaded", 512, 0)
		if enter(g) == nil {
			t.Fatal("the request cannot start")
		}
		expect("during a request", 640, 0.25)
		expect("when that has freed its memory", 512, 0.25)
	})
}
