package measure

import (
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
)

// Requests pile up in a pod whose handler restarts. Their number shows the length of the pause, and not how many pods
// are needed. So until the pod has caught up, its load is limited to what it would be without the pause.

// maxRestartCatchUp limits how long after a restart a pod counts as catching up. It includes the time in which a server
// loads its application behind an open port.
const maxRestartCatchUp = 15 * time.Second

// restartLoadFilter is what one reading of a pod passes on to the next.
type restartLoadFilter struct {
	usual   loadRates // the last load that no restart has affected
	backlog float64   // how many requests have yet to finish until the pod has caught up
	seen    time.Time // the last reading that included a pause
}

// withReading returns the state at the reading now, and whether a restart has affected the time since the reading last.
func (s restartLoadFilter) withReading(last, now scrape.Counters, finished float64) (_ restartLoadFilter, affected bool) {
	if now.RestartSeconds > last.RestartSeconds {
		s.backlog, s.seen = now.InFlight+now.Queued, now.At
		return s, true
	}
	affected = s.backlog > 0 && now.At.Sub(s.seen) < maxRestartCatchUp
	s.backlog = max(0, s.backlog-finished)
	return s, affected
}

// capLoad returns the measured load without the effect of a restart. More requests per second still raise it, by
// their usual duration.
func (s restartLoadFilter) capLoad(measured loadRates, service time.Duration) loadRates {
	measured.running = min(measured.running, max(s.usual.running, measured.started*service.Seconds()))
	measured.queued = min(measured.queued, s.usual.queued)
	measured.rejected = min(measured.rejected, s.usual.rejected)
	measured.cpu = min(measured.cpu, s.usual.cpu)
	return measured
}
