package resource

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// needs has the highest usage per request of past periods. A period lasts a second, and until a request has ended.
type needs struct {
	current period
	largest []period  // in no order
	last    [4]period // the latest first
	// least is the lowest need in the last periods; 0 if that is not known.
	least float64

	previous observation
}

type period struct {
	began    time.Time // zero if no request has been observed yet
	finished uint64    // requests that have ended in it
	// The observation in which usage per request was highest.
	used, baseline, running float64
	weight                  float64 // falls from 1 as it is forgotten
}

// excess returns what the requests have used. Memory that has stayed after their end was not theirs.
func (p period) excess(b *baseline) float64 { return max(0, p.used-max(p.baseline, b.highest())) }

func (p period) need(b *baseline) float64 { return p.weight * p.excess(b) / max(1, p.running) }

const (
	keptPeriods = 16
	// Requests are of another kind if they need less than smallShare of the largest. If they wait long, or
	// manySmall of them end in a period in which others wait, the largest is forgotten with shortHalfLife.
	smallShare    = 1.0 / 4
	manySmall     = 12
	shortHalfLife = 4 * time.Second
)

// most returns what is reserved for each request.
func (n *needs) most(b *baseline) float64 {
	most := n.current.need(b)
	for _, p := range n.largest {
		most = max(most, p.need(b))
	}
	return most
}

// update takes whether o has shown the baseline, and whether it has ended a round.
func (n *needs) update(o observation, b *baseline, measured, roundEnded bool) {
	p := &n.current
	p.finished += o.finished - n.previous.finished
	if roundEnded && o.waiting > 0 {
		n.forgetWarmUp(o, b)
	}
	if o.running > 0 {
		// Requests that have just ended may not have released their memory.
		now := period{began: cmp.Or(p.began, o.at), finished: p.finished, used: o.used, baseline: b.level, running: float64(max(o.running, n.previous.running)), weight: 1}
		if now.need(b) >= p.need(b) {
			*p = now
		}
	}
	n.previous = o
	if !p.began.IsZero() && p.finished > 0 && (roundEnded || measured) && o.at.Sub(p.began) >= longTime {
		n.endPeriod(o, b)
	}
	least := math.Inf(1)
	for _, p := range n.last {
		least = min(least, p.excess(b)/max(1, p.running, float64(p.finished)))
	}
	if measured || least < n.least { // without a new baseline, the excess may be a heap that has grown
		n.least = least
	}
}

// forgetWarmUp drops what few requests have shown, if it was little and many more run now. It was probably the growth
// of a new program, and of fwatchdog with its waiting connections.
func (n *needs) forgetWarmUp(o observation, b *baseline) {
	outdated := func(p period) bool { return p.running < smallShare*float64(o.running) && b.little(p.excess(b), o) }
	if n.largest = slices.DeleteFunc(n.largest, outdated); outdated(n.current) {
		n.current.weight = 0
	}
}

func (n *needs) endPeriod(o observation, b *baseline) {
	weight := fade(longTime, halfLife)
	hindered := o.waiting > 0 && (o.at.Sub(o.waitingSince) >= settleTime || n.current.finished >= manySmall)
	if hindered && n.current.need(b) < smallShare*n.most(b) {
		weight = fade(min(o.at.Sub(n.current.began), shortHalfLife), shortHalfLife)
	}
	for i := range n.largest {
		n.largest[i].weight *= weight
	}
	slices.SortFunc(n.largest, func(p, q period) int { return cmp.Compare(q.need(b), p.need(b)) })
	n.largest = append(n.largest[:min(len(n.largest), keptPeriods-1)], n.current)
	copy(n.last[1:], n.last[:])
	n.last[0], n.current = n.current, period{}
}
