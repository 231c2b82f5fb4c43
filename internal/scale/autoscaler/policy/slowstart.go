package policy

import (
	"math"
	"time"
)

// While the first pod starts, even a light load builds a long line. Its length tells how slow the start is, not how many pods
// the load needs. So the line counts as the requests that arrived together, or as the pods that finish it in a sixth of
// the time that it took to build, whichever is more. A request of 0.2 s every 3 s thus counts as 2 however long it waits, and
// 15 clients that begin at once count as 15. Until several requests have been timed, the whole line counts.

const (
	// burstSpan is the time within which requests arrive together.
	burstSpan = 5 * time.Second
	// catchUpFactor is how many times faster a line is finished than it has built up. With less, requests wait noticeably longer in the simulator.
	catchUpFactor = 6
	// maxCatchUpTime keeps a start of hours from making the work take hours, too.
	maxCatchUpTime = StableWindow
)

// startLine is the work that has waited for the first pod. It lasts until nothing waits any more.
type startLine struct {
	exists bool
	// waited is how long no pod had started, and served how long one has since.
	waited, served time.Duration
	// shortest has the negated lengths of the line, so its maximum is the shortest one of the last burstSpan.
	shortest maxWindow
	// together is the most that the line has grown within burstSpan.
	together int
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
	l.shortest = l.shortest.record(o.at, -length, burstSpan+TickInterval/2) // ticks are not exactly on time
	l.together = max(l.together, length+l.shortest.max())
	return l
}

// arrivingLoad is the least that the waiting requests count as before the first pod has started.
func (l *startLine) arrivingLoad(waiting float64, service time.Duration) float64 {
	perSecond := waiting / max(l.waited, burstSpan).Seconds()
	return max(float64(l.together), catchUpFactor*perSecond*service.Seconds())
}

// concurrencyFor returns how many of so many waiting requests must run at once to finish them in time. service is 0 if none has
// been timed, and each then counts.
func (l *startLine) concurrencyFor(waiting float64, service time.Duration) float64 {
	if service <= 0 {
		return waiting
	}
	within := min(max(PanicWindow, l.waited/catchUpFactor), maxCatchUpTime)
	return min(waiting, waiting*service.Seconds()/within.Seconds())
}
