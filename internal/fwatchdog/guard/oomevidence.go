package guard

import "time"

// OOMEvidence tells whether an OOM kill has hit requests, and whether a limit on their number could have prevented it.
type OOMEvidence struct {
	// SeveralRun means that more than one request runs, apart from light ones and streams.
	SeveralRun bool
	// LastFailure is when a request has last failed or got no response, and LastFailureOfSeveral when one of several has.
	LastFailure, LastFailureOfSeveral time.Time
	// Limited means that the limit of BeginOOMLimit applies.
	Limited bool
}

// OOMEvidence returns the present evidence.
func (g *Guard) OOMEvidence() OOMEvidence {
	gate := &g.Gate
	gate.mu.Lock()
	defer gate.mu.Unlock()
	return OOMEvidence{
		SeveralRun: gate.running.hasSeveral(), Limited: gate.oom != nil,
		LastFailure: gate.lastLoss.any, LastFailureOfSeveral: gate.lastLoss.ofSeveral,
	}
}

// lossTimes has the times for OOMEvidence.
type lossTimes struct{ any, ofSeveral time.Time }

// add records the failure of a request that is still in the list.
func (l *lossTimes) add(running *ticketList, now time.Time) {
	l.any = now
	if running.hasSeveral() {
		l.ofSeveral = now
	}
}

// hasSeveral reports whether a limit on the number of requests could have kept one of the list from starting.
func (l *ticketList) hasSeveral() bool {
	n := 0
	for t := l.first; t != nil && n < 2; t = t.next {
		if t.mayBeLimited() {
			n++
		}
	}
	return n == 2
}
