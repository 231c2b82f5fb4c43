package guard

import (
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

// unlimited is more requests than can ever run.
const unlimited = 1<<31 - 1

// capacity is the result of a sample: what one resource, or all of them, allow.
type capacity struct {
	// running is how many requests may run, not counting streams. resource is the one that sets this limit.
	running  int
	resource ResourceKind
	// waiting is the number of waiting requests that fwatchdog itself can hold.
	waiting int

	// tripped is when the guard tripped, or zero.
	tripped time.Time
	// rejects means that requests wait only if the user has asked for a queue.
	rejects bool
	// usedUp means that even an idle handler gets only one request per trialRequestInterval. diskFull applies the same limit
	// only to requests that write.
	usedUp, diskFull bool
	// closed means that not even such a request starts: see lastingWork.
	closed bool
	// leaked replaces usedUp if waiting has not helped: see leakDetector.
	leaked bool
	// nearlyOut means that any request can lead to usedUp, so that each needs a new sample.
	nearlyOut bool
}

var allowAll = capacity{running: unlimited, resource: Memory, waiting: unlimited}

func (a capacity) intersect(b capacity) capacity {
	if b.running < a.running || b.running == a.running && b.rejects && !a.rejects {
		a.running, a.resource = b.running, b.resource
	}
	a.waiting = min(a.waiting, b.waiting)
	a.rejects, a.nearlyOut = a.rejects || b.rejects, a.nearlyOut || b.nearlyOut
	a.tripped = wait.Earlier(a.tripped, b.tripped)
	a.usedUp, a.diskFull = a.usedUp || b.usedUp, a.diskFull || b.diskFull
	a.leaked, a.closed = a.leaked || b.leaked, a.closed || b.closed
	return a
}

func floorCount(n float64) int { return int(max(0, min(n, unlimited))) }
