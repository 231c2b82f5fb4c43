package guard

// memoryPeak compares the highest usage of memory with that before the first request. Both are shares of the limit.
// It leaves out what the handler loads at its start, such as a model or a fixed heap.
type memoryPeak struct {
	known           bool
	before, highest float64
}

// add adds a sample. load must have been read after it, or a first request could be part of the usage before it.
func (p *memoryPeak) add(usage float64, load requestLoad) {
	p.known = true
	if load.noRequestsYet() {
		p.before = usage
		p.highest = usage
	}
	p.highest = max(p.highest, usage)
}

// MemoryPeak returns the most memory that has been used since the first request, as a share of what was free before it.
// ok is false if memory is not watched, or cannot be read.
func (g *Guard) MemoryPeak() (share float64, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.peak
	if p.before >= 1 {
		return 1, p.known
	}
	return (p.highest - p.before) / (1 - p.before), p.known
}
