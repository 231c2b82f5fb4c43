package guard

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestMemoryPeakLeavesOutWhatTheStartHasLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unwatched, _ := runGuard(t)
		if peak := unwatched.MemoryPeak(); peak.Known {
			t.Errorf("without a guard for memory, the peak is %v", peak)
		}
		memory := new(fakeSource)
		memory.set(0, 1024)
		g, _ := runGuard(t, &resourceMonitor{kind: Memory, threshold: threshold(t, "90%"), source: memory})
		expect := func(when string, used uint64, wantCold, wantWarm float64) {
			t.Helper()
			memory.set(used, 1024)
			g.SampleNow()
			if peak := g.MemoryPeak(); !peak.Known || peak.Cold != wantCold || peak.Warm != wantWarm {
				t.Errorf("%s: the peaks are %+v, want %v and %v", when, peak, wantCold, wantWarm)
			}
		}
		expect("while a model loads", 900, 0, 0)
		expect("when it has loaded", 512, 0, 0)
		first := enter(g)
		expect("during the first request", 896, 0.75, 0.75)
		g.Gate.Release(first, time.Now())
		expect("when that has kept a second model", 768, 0.75, 0)
		expect("during a later request", 832, 0.75, 0.25)
		expect("when that has freed its memory", 768, 0.75, 0.25)
	})
}
