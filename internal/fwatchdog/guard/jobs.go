package guard

import "sync/atomic"

// The work of a script can outlive its request: as a background job, a daemon, or a script whose client has left. Requests
// have caused what it uses, so the handler is not idle meanwhile, and no request starts above a threshold. One at a time
// would be no limit, because each may leave more work behind.

// lastingWork says whether there is such work.
type lastingWork struct {
	reported atomic.Bool // see SetLastingWork
	found    atomic.Bool // by Guard.HasDaemons, in the last sample without requests
}

func (w *lastingWork) runs() bool { return w.reported.Load() || w.found.Load() }

// SetLastingWork says whether background jobs, or scripts without a client, run now.
func (g *Guard) SetLastingWork(runs bool) { g.work.reported.Store(runs) }

// lookForDaemons precedes a sample. While requests run, their processes could not be told from daemons.
func (g *Guard) lookForDaemons(load requestLoad) {
	if g.HasDaemons == nil || load.openRequests() > 0 {
		return
	}
	if found := g.HasDaemons(); g.Gate.currentLoad().lastStart.Equal(load.lastStart) {
		g.work.found.Store(found)
	}
}
