package guard

import (
	"sync/atomic"
	"time"
)

// The work of a script can outlive its request: as a background job, a daemon, or a script whose client has left. Requests
// have caused what it uses, so that is no part of the idle baseline, and no request starts above a threshold. One at a time
// would be no limit, because each may leave more work behind.

const (
	// Work below both these sizes, such as an ssh-agent, is not why a threshold is exceeded.
	minLastingShare = 0.02
	minLastingBytes = 8 << 20
	// lastingUseInterval limits how often the processes are read.
	lastingUseInterval = 100 * time.Millisecond
	// For lastingGrowthTime after the work has grown by minLastingBytes, each request needs a new sample. Jobs could
	// otherwise fill the memory between two.
	lastingGrowthTime = 5 * time.Second
)

// ProcessUse is what some processes use together.
type ProcessUse struct{ Bytes, Processes int64 }

// lastingWork follows such work.
type lastingWork struct {
	reported atomic.Bool // see SetLastingWork
	found    atomic.Bool // use is not zero
	grows    atomic.Bool // see lastingGrowthTime

	// Only the goroutine that samples uses these.
	use      ProcessUse
	measured time.Time
	// grown is the time of the last growth, and lowest the fewest bytes since.
	grown  time.Time
	lowest int64
}

// SetLastingWork says whether background jobs, or scripts without a client, are known to run. Daemons are not.
func (g *Guard) SetLastingWork(runs bool) { g.work.reported.Store(runs) }

// measureLastingWork precedes a sample. The processes of running requests count too, but only beside work that is known to run.
func (g *Guard) measureLastingWork(load requestLoad, now time.Time) ProcessUse {
	w := &g.work
	isDue := g.ScriptUse != nil && now.Sub(w.measured) >= lastingUseInterval
	if isDue && (w.reported.Load() || load.openRequests() == 0) {
		w.use, w.measured = g.ScriptUse(), now
		w.found.Store(w.use.Processes > 0)
		w.lowest = min(w.lowest, w.use.Bytes)
		if w.use.Bytes-w.lowest >= minLastingBytes {
			w.grown, w.lowest = now, w.use.Bytes
		}
	}
	w.grows.Store(now.Sub(w.grown) < lastingGrowthTime)
	return w.use
}

// isStarvedBy reports whether the threshold is exceeded, and lasting work has a part in that.
func (m *resourceMonitor) isStarvedBy(work ProcessUse) bool {
	if !m.exceeded() {
		return false
	}
	least := minLastingShare * float64(m.samples[0].Limit)
	switch m.kind {
	case Memory:
		return float64(work.Bytes) >= max(minLastingBytes, min(least, m.maxReserve()))
	case Processes:
		return work.Processes > 1 && float64(work.Processes) >= least
	}
	return false
}
