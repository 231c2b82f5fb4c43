package guard

// memoryPeak has the extremes of the memory in use, as shares of the limit.
type memoryPeak struct {
	known bool
	// cold begins with the last sample before the first request. It leaves out what the handler loads at its start.
	cold usageRange
	// warm begins after the first request has ended. It also leaves out what that request has kept, which may be a model, or garbage.
	warm   usageRange
	isWarm bool
}

type usageRange struct{ base, highest float64 }

// shareOfFree returns the highest usage above the base, as a share of what is free at the base.
func (r usageRange) shareOfFree() float64 {
	if r.base >= 1 {
		return 1
	}
	return (r.highest - r.base) / (1 - r.base)
}

// add adds a sample that was taken between two loads.
func (p *memoryPeak) add(usage float64, before, after requestLoad) {
	p.known = true
	if after.noRequestsYet() {
		p.cold = usageRange{base: usage, highest: usage}
	}
	p.cold.highest = max(p.cold.highest, usage)
	switch {
	case before.finished == 0:
		p.warm = p.cold
	case !p.isWarm:
		p.warm = usageRange{base: usage, highest: usage}
		p.isWarm = true
	default:
		p.warm = usageRange{base: min(p.warm.base, usage), highest: max(p.warm.highest, usage)}
	}
}

// MemoryPeak returns the most memory that requests have used, as a share of what was free without them. cold compares it with
// the usage before the first request, and warm with the lowest after that request. ok is false if memory is not watched, or cannot be read.
func (g *Guard) MemoryPeak() (cold, warm float64, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.peak.cold.shareOfFree(), g.peak.warm.shareOfFree(), g.peak.known
}
