package guard

import (
	"math"
	"testing"
	"time"
)

func TestGrowthOfNeighborsIsNoNeedOfRequests(t *testing.T) {
	const limit, before, after = 1000 << 20, 100 << 20, 800 << 20
	for name, ownAfter := range map[string]int64{"neighbor": before, "request": after} {
		own, now := int64(before), time.Now()
		var memory fakeSource
		g := New(Config{MaxMemory: threshold(t, "90%"), OwnMemory: func() int64 { return own }})
		g.samplers[0].monitors[0].source = &memory
		memory.set(before, limit)
		g.samplers[0].sample(now)
		ticket := try(g, get("/"), now)
		own = ownAfter
		memory.set(after, limit)
		g.samplers[0].sample(now.Add(busyInterval))
		if need := ticket.route.estimatedRequestUsage(memoryIndex); math.Abs(need-float64(ownAfter-before)) > minRequestMemory {
			t.Errorf("after the growth of a %s, a request needs %.0f bytes", name, need)
		}
	}
}
