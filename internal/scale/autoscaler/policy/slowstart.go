package policy

import (
	"math"
	"time"
)

// While the first pod starts, even a light load builds a long line. Its length tells how slow the start is, not how many pods
// the load needs. So the line counts as the requests that arrived together, or as the pods that finish it in the catch-up
// time, whichever is more. Until several requests have been timed, the whole line counts.
//
// Clients that join one by one, and then send request after request, look the same until their first responses. Pods that
// they lack take a second start. So the whole line also counts unless each further pod would need a node.

const (
	// minCatchUpTime lets every request count that takes at least as long.
	minCatchUpTime = time.Second
	// catchUpFactor is how many times faster a line that has waited for a node is finished than it has built up.
	// With less, requests wait noticeably longer in the simulator.
	catchUpFactor = 6
	// maxCatchUpTime keeps a start of hours from making the work take hours, too.
	maxCatchUpTime = StableWindow
)

// startLine is the work that has waited for the first pod. It lasts until nothing waits any more.
type startLine struct {
	exists bool
	// waited is how long no pod had started, and served how long one has since.
	waited, served time.Duration
	// lackedNode: a pod has waited for a node meanwhile.
	lackedNode bool
	// shortest has the negated lengths of the line, so its maximum is the shortest one of the last burstSpan.
	shortest maxWindow
	// together is the most that the line has grown within burstSpan.
	together int
}

// lineLimit is how much of a startLine counts. The zero value lets all of it count.
type lineLimit struct {
	together int
	catchUp  time.Duration
}

// observe follows the line, and returns its limit.
func (l *startLine) observe(e *evaluation) lineLimit {
	l.follow(e)
	if !l.lackedNode {
		return lineLimit{}
	}
	return lineLimit{together: l.together, catchUp: min(max(minCatchUpTime, l.waited/catchUpFactor), maxCatchUpTime)}
}

func (l *startLine) follow(e *evaluation) {
	length := int(math.Ceil(min(e.waitingAtGateways(), maxDesiredReplicas)))
	switch {
	case e.Stalled != "", length == 0 && sanitizeLoad(e.Backlog) == 0:
		*l = startLine{}
		return
	case e.Started > 0:
		l.served += e.elapsed
		if l.served > l.waited { // the line is no longer that of the start
			*l = startLine{}
		}
		return
	case !l.exists, l.served > 0:
		*l = startLine{exists: true, shortest: maxWindow{}.record(e.at-TickInterval, 0, burstSpan)}
	default:
		l.waited += e.elapsed
	}
	l.lackedNode = l.lackedNode || e.LacksNode
	l.shortest = l.shortest.record(e.at, -length, burstSpan+TickInterval/2) // ticks are not exactly on time
	l.together = max(l.together, length+l.shortest.max())
}

// loadBeforeFirstPod is how many of the waiting requests count while no pod has started.
func (w *work) loadBeforeFirstPod(waiting float64) float64 {
	if w.ServiceIsGuess || w.line.catchUp == 0 {
		return waiting
	}
	return min(waiting, max(float64(w.line.together), w.concurrencyFor(waiting, w.line.catchUp)))
}
