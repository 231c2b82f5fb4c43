package resource

import (
	"testing"
	"time"
)

func TestGrowthOfNeighborsIsNoNeedOfRequests(t *testing.T) {
	const threshold, before, after = 900 << 20, 100 << 20, 800 << 20
	for name, ownAfter := range map[string]int64{"neighbor": before, "request": after} {
		own, now := int64(before), time.Now()
		e := &estimator{guess: initialMemory, min: minMemory}
		m := &monitor{kind: Memory, steady: true, estimator: e, neighbors: neighbors{own: func() int64 { return own }}}
		m.used, m.remaining = before, threshold-before
		m.allow(observation{at: now})
		own, m.used, m.remaining = ownAfter, after, threshold-after
		m.allow(observation{at: now.Add(busyInterval), load: load{running: 1, lastStart: now}, starts: []time.Time{now}})
		if need := e.needs.most(&e.baseline); need != float64(ownAfter-before) {
			t.Errorf("after the growth of a %s, a request needs %.0f bytes", name, need)
		}
	}
}
