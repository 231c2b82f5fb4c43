package guard

import "time"

// nearlyFullShare is how much of the memory that was free before the first request must be in use for NearlyFull.
const nearlyFullShare = 3.0 / 4

// OOMEvidence tells whether an OOM kill has hit requests, and whether a limit on their number could have prevented it.
type OOMEvidence struct {
	// SeveralRun means that more than one request runs, apart from light ones, streams, and a lone long poll.
	SeveralRun bool
	// NearlyFull means that in the last sample, most of the memory that was left for requests was in use.
	NearlyFull bool
	// LastFailure is when a request has last failed, and LastFailureOfSeveral when one of several has.
	LastFailure, LastFailureOfSeveral time.Time
	// LastInterruption is the last failure that was not an error status of the handler itself.
	LastInterruption time.Time
	// Limited means that the limit of BeginOOMLimit applies.
	Limited bool
}

// OOMEvidence returns the present evidence.
func (g *Guard) OOMEvidence(now time.Time) OOMEvidence {
	g.mu.Lock()
	used := g.peak.lastShare()
	g.mu.Unlock()
	gate := &g.Gate
	gate.mu.Lock()
	defer gate.mu.Unlock()
	return OOMEvidence{
		SeveralRun:           gate.runsSeveral(now),
		NearlyFull:           used >= nearlyFullShare,
		LastFailure:          gate.lastLoss.any,
		LastFailureOfSeveral: gate.lastLoss.ofSeveral,
		LastInterruption:     gate.lastLoss.interruption,
		Limited:              gate.oom != nil,
	}
}

// lossTimes has the times for OOMEvidence.
type lossTimes struct{ any, ofSeveral, interruption time.Time }

// recordLoss records the failure of a request that still counts as running. The caller holds mu.
func (g *Gate) recordLoss(t *Ticket, now time.Time) {
	g.lastLoss.any = now
	if t.interrupted {
		g.lastLoss.interruption = now
	}
	if g.runsSeveral(now) {
		g.lastLoss.ofSeveral = now
	}
}

// runsSeveral reports whether a limit on the number of requests could have kept one from starting. The caller holds mu.
func (g *Gate) runsSeveral(now time.Time) bool {
	n := 0
	for t := g.running.last; t != nil && n < 2; t = t.prev {
		if t.mayBeLimited() && !g.estimate.isLonePoll(t, now) {
			n++
		}
	}
	return n == 2
}

// isLonePoll is stricter than onlyWaits, because slow jobs that allocate at their end look like polls until the kill, and after it.
func (e *estimator) isLonePoll(t *Ticket, now time.Time) bool {
	return e.onlyWaits(t, now) && t.route.running == 1 && !e.hasLargeUsage(t.route)
}
