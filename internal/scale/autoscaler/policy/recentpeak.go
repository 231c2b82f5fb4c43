package policy

import (
	"math"
	"time"
)

const (
	// peakMemory is how long a peak is remembered. It includes the last run of a weekly job.
	peakMemory = 8 * 24 * time.Hour
	// peakSpan is how long a peak must last.
	peakSpan = 10 * time.Second
)

// recentPeak is the most requests that a function has had at once within peakMemory, running or waiting. The line of a start
// does not count, or the pods for one would justify those for the next.
type recentPeak struct {
	// lowest has the negated numbers of requests, so its maximum is the number that has lasted for peakSpan.
	lowest, highest maxWindow
}

func (p recentPeak) observe(o timedDemand) recentPeak {
	d := o.demand
	requests := 0.0
	if d.Started > 0 && !d.line.isCatchingUp() {
		requests = min(sanitizeLoad(d.Running)+sanitizeLoad(d.Queued)+sanitizeLoad(d.Waiting), maxDesiredReplicas)
	}
	p.lowest = p.lowest.record(o.at, -int(math.Round(requests)), peakSpan)
	p.highest = p.highest.record(o.at, -p.lowest.max(), peakMemory)
	return p
}
