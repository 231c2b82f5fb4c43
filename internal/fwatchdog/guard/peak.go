package guard

import "github.com/weir-run/weir/internal/base/oomlimit"

// memoryPeak has the extremes of the memory in use, as shares of the limit.
type memoryPeak struct {
	known bool
	// cold begins with the last sample before the first request. It leaves out what the handler loads at its start.
	cold usageRange
	// warm begins after the first request has ended. It also leaves out what that request has kept, which may be a model, or garbage.
	warm   usageRange
	isWarm bool
	last   float64 // the usage in the last sample
}

type usageRange struct{ base, highest float64 }

// shareOfFree returns the highest usage above the base, as a share of what is free at the base.
func (r usageRange) shareOfFree() float64 {
	if r.base >= 1 {
		return 1
	}
	return (r.highest - r.base) / (1 - r.base)
}

// newMemoryPeak returns the peak before the first request.
func newMemoryPeak(usage float64) memoryPeak {
	idle := usageRange{base: usage, highest: usage}
	return memoryPeak{known: true, cold: idle, warm: idle}
}

// add adds a sample that was taken between two loads.
func (p *memoryPeak) add(usage float64, before, after requestLoad) {
	if after.noRequestsYet() {
		*p = newMemoryPeak(usage)
		return
	}
	p.addUnderLoad(usage, before.finished > 0)
}

// addUnderLoad adds a sample that was taken after the start of the first request.
func (p *memoryPeak) addUnderLoad(usage float64, firstHasEnded bool) {
	p.known = true
	p.last = usage
	p.cold.highest = max(p.cold.highest, usage)
	switch {
	case !firstHasEnded:
		p.warm = p.cold
	case !p.isWarm:
		p.warm = usageRange{base: usage, highest: usage}
		p.isWarm = true
	default:
		p.warm = usageRange{base: min(p.warm.base, usage), highest: max(p.warm.highest, usage)}
	}
}

func (p *memoryPeak) shares() oomlimit.Peak {
	return oomlimit.Peak{Known: p.known, Cold: p.cold.shareOfFree(), Warm: p.warm.shareOfFree()}
}

// lastShare returns the last usage as a share of what was free before the first request.
func (p *memoryPeak) lastShare() float64 {
	return usageRange{base: p.cold.base, highest: p.last}.shareOfFree()
}

// MemoryPeak returns the most memory that requests have used. It is unknown if memory is not watched, or cannot be read.
func (g *Guard) MemoryPeak() oomlimit.Peak {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.peak.shares()
}
