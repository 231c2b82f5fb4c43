package policy

import (
	"math"
	"time"
)

// While the first pod starts, even a light load builds a long line. Its length tells how slow the start is, not how many pods
// the load needs. So the line counts as the requests that arrived together, or as the pods that finish it in the catch-up
// time, whichever is more. Until several requests have been timed, the whole line counts.
//
// Unusually long requests look the same until they run, and so do clients that join one by one and then send request after
// request. Pods that they lack take a second start. So as long as nodes are free, the line also counts up to the function's
// recent peak, and requests count that could not wait that long.

const (
	// minCatchUpTime applies to the first seconds of a start.
	minCatchUpTime = time.Second
	// catchUpFactor is how many times faster a line is finished than it has built up.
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
	// urgent is how many requests arrived so early that their hold timeout would end before a second start.
	urgent int
}

func (l startLine) observe(o timedDemand) startLine {
	d := o.demand
	length := int(math.Ceil(min(d.waitingAtGateways(), maxDesiredReplicas)))
	switch {
	case d.Stalled != "", length == 0 && sanitizeLoad(d.Backlog) == 0:
		return startLine{}
	case d.Started > 0:
		l.served += o.elapsed
		if l.served > l.waited { // the line is no longer that of the start
			return startLine{}
		}
		return l
	case !l.exists, l.served > 0:
		l = startLine{exists: true, shortest: maxWindow{}.record(o.at-TickInterval, 0, burstSpan)}
	default:
		l.waited += o.elapsed
	}
	l.lackedNode = l.lackedNode || d.LacksNode
	l.shortest = l.shortest.record(o.at, -length, burstSpan+TickInterval/2) // ticks are not exactly on time
	l.together = max(l.together, length+l.shortest.max())
	if d.HoldTimeout > 0 && l.waited+d.HoldTimeout <= 2*d.StartTime {
		l.urgent = length
	}
	return l
}

func (l *startLine) catchUpTime() time.Duration {
	return min(max(minCatchUpTime, l.waited/catchUpFactor), maxCatchUpTime)
}

// isCatchingUp reports whether the requests that wait can still be those of the start.
func (l *startLine) isCatchingUp() bool { return l.exists && l.served <= l.catchUpTime() }

// loadBeforeFirstPod is how many of the waiting requests count while no pod has started.
func (d *Demand) loadBeforeFirstPod(waiting float64) float64 {
	if d.ServiceIsGuess {
		return waiting
	}
	counted := max(float64(d.line.together), d.concurrencyFor(waiting, d.line.catchUpTime()))
	if !d.line.lackedNode {
		counted = max(counted, float64(d.recentPeak), float64(d.line.urgent))
	}
	return min(waiting, counted)
}
