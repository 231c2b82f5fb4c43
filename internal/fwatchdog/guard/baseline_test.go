package guard

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestThresholdAboveRestingLevel(t *testing.T) {
	for name, c := range map[string]struct {
		policy baselinePolicy
		// used of 1000: in the first sample, before the first request, and after it.
		first, before, after uint64
		tripped              bool
	}{
		"set by the user":       {baselineIgnored, 920, 920, 920, true},
		"held from the start":   {baselineAtStart, 920, 920, 960, false},
		"idle connections":      {baselineAtStart, 100, 920, 920, true},
		"held before requests":  {baselineBeforeRequests, 100, 920, 960, false},
		"leak":                  {baselineBeforeRequests, 100, 100, 900, true},
		"leak above a big heap": {baselineBeforeRequests, 100, 920, 975, true},
		"loaded late":           {baselineAlways, 100, 100, 980, false},
		"nothing is free":       {baselineAlways, 100, 100, 990, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := new(fakeSource)
				source.set(c.first, 1000)
				g, l := runGuard(t, &resourceMonitor{kind: Processes, name: "it", threshold: threshold(t, "90%"), source: source, baseline: idleBaseline{policy: c.policy}})
				source.set(c.before, 1000)
				look(g, time.Second)
				if ticket := enter(g); ticket != nil {
					g.Gate.Release(ticket, time.Now())
				}
				source.set(c.after, 1000)
				advance(time.Minute)
				if _, _, tripped := g.Tripped(); tripped != c.tripped {
					t.Errorf("tripped: %v\n%s", tripped, l)
				}
			})
		})
	}
}

// With a long request, no sample is idle.
func TestGuardClearsAtRestingLevelWhileRequestRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		source.set(840, 1000)
		g, _ := runGuard(t, &resourceMonitor{kind: Memory, name: "it", threshold: threshold(t, "90%"), source: source})
		enter(g)
		for _, step := range []struct {
			used    uint64
			tripped bool
		}{{930, true}, {880, true}, {845, false}} {
			source.set(step.used, 1000)
			advance(2 * minTripTime)
			if _, _, tripped := g.Tripped(); tripped != step.tripped {
				t.Errorf("tripped at %d: %v", step.used, tripped)
			}
		}
	})
}
