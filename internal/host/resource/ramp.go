package resource

import (
	"math"
	"time"
)

// ramp limits how far the number of requests may exceed the highest that has run so far. After n have run to their end
// together, n² more may start: 1, 2, 6, 42, 1806. A step is smaller if the last ones have raised the usage a lot, which also
// covers heaps that keep the memory of a request after its end.
type ramp struct {
	running int     // the most requests of a round
	open    int     // the same with streams
	peak    float64 // usage in the round that has set open
	// cost is the growth of usage per additional request in the last step, and costBefore that in the step before.
	cost, costBefore float64

	round    round
	previous observation   // the last one in which no more than open requests ran
	rounds   int           // that have ended
	duration time.Duration // of the last one
	settled  time.Time     // requests that started until then have been in a round
}

// round is a set of requests that run at the same time. It ends when they have ended, or when usage has stopped growing.
type round struct {
	began   time.Time // zero if there is no round
	members load      // when the last one was added
	peak    float64
	awaited bool // requests have waited meanwhile
	// Usage has grown to grownTo at grown, and hardly since then.
	grown   time.Time
	grownTo float64
}

const (
	// minRound leaves time for a few samples of short requests.
	minRound = 3 * minInterval
	// burstTime is how long further requests may join a round.
	burstTime = 500 * time.Millisecond
	// settleTime is how long requests must run without growth of usage before they count as measured.
	settleTime = 3 * time.Second
	// maxNoise is the growth, as a share of the threshold, that is ignored.
	maxNoise = 1.0 / 64
	// stepShare is how much of the room one step may use. The requests that it starts together also end together, and
	// the next ones start before their garbage is collected.
	stepShare = 1.0 / 3
	// halfLife is the time with requests after which an earlier measurement counts half.
	halfLife = time.Minute
)

// update reports whether a round has ended.
func (r *ramp) update(o observation) (ended bool) {
	n := &r.round
	if o.open() <= r.open && n.members.open() <= r.open {
		r.previous = o
	}
	switch unmeasured := o.running > o.startedBy(r.settled); {
	case n.began.IsZero() && !unmeasured:
		return false
	case n.began.IsZero(), r.isStep(o.load) && !r.isStep(n.members):
		*n = round{began: o.at, members: o.load, grown: o.at, grownTo: o.used}
	case r.isStep(o.load) && o.running > n.members.running && o.at.Sub(n.began) < burstTime:
		n.members, n.grown = o.load, o.at
	}
	n.peak, n.awaited = max(n.peak, o.used), n.awaited || o.waiting > 0
	if o.used > n.grownTo+maxNoise*o.threshold() {
		n.grown, n.grownTo = o.at, o.used
	}
	left := o.startedBy(n.members.lastStart) - o.startedBy(r.settled)
	if o.at.Sub(n.began) < minRound || left > 0 && o.at.Sub(n.grown) < settleTime {
		return false
	}
	r.endRound(o)
	return true
}

func (r *ramp) isStep(l load) bool { return l.running > r.running || l.open() > r.open }

func (r *ramp) endRound(o observation) {
	n := r.round
	r.round, r.settled, r.duration = round{}, n.members.lastStart, o.at.Sub(n.began)
	r.rounds++
	if n.awaited || r.duration >= burstTime { // a few quick requests say nothing about the first burst
		r.running = max(r.running, n.members.running)
	}
	r.cost *= fade(min(r.duration, settleTime), halfLife)
	if added := n.members.open() - r.open; added > 0 {
		// Short requests leave garbage, which says nothing about how many of them may run.
		others := int(o.finished-r.previous.finished) - n.members.running
		growth := max(0, n.peak-max(r.peak, r.previous.used))
		r.cost, r.costBefore = growth/float64(max(added, others)), r.cost
		r.open, r.peak = n.members.open(), n.peak
		r.previous = o
	}
}

// fade returns the weight that is left after d.
func fade(d, half time.Duration) float64 { return math.Exp2(-d.Seconds() / half.Seconds()) }

// limit returns how many requests may run. first is the number that fits by a guess.
func (r *ramp) limit(o observation, first float64) int {
	n := float64(r.running)
	allowed := max(1, first, n+n*n)
	if r.cost > 0 {
		// A heap that has shrunk grows back with the same requests.
		room := max(0, o.threshold()-max(r.peak, r.previous.used), littleShare*o.remaining)
		more := stepShare * room / r.cost
		if min(r.cost, r.costBefore) < room { // growth that has not repeated may be a model or a cache
			more = max(1, more)
		}
		allowed = min(allowed, float64(r.open-o.streams)+more)
	}
	return count(allowed)
}
