package resource

import (
	"slices"
	"time"
)

// baseline is the usage that does not belong to requests: the program, its caches, and garbage that it has not collected.
// It is measured while no request runs, or only long ones that have used little.
type baseline struct {
	level float64
	// recent has the last level of each recent period without requests. With garbage collection they differ a lot.
	recent   [16]float64
	finished uint64 // requests before the last of these periods
	// anchors are the sets of long requests that have used little. Each contains the one before it.
	anchors []anchor
}

// anchor is an observation of long requests. If other requests come and go while these stay, the change of usage is not theirs.
type anchor struct {
	lastStart time.Time
	running   int
	finished  uint64
	holding   float64 // usage above the baseline
}

const (
	// releaseTime is enough for a handler to free the memory of its last request.
	releaseTime = 100 * time.Millisecond
	// longTime is when a request, or a wait, counts as long.
	longTime = time.Second
	// littleShare is the most of the room that long requests may use, and still be disregarded.
	littleShare = 1.0 / 8
)

// highest returns the highest recent level. Usage up to it says nothing about requests.
func (b *baseline) highest() float64 { return max(b.level, slices.Max(b.recent[:])) }

func (b *baseline) little(amount float64, o observation) bool {
	return amount <= littleShare*max(o.threshold()-b.level, maxNoise*o.threshold())
}

// update reports whether o has shown the level.
func (b *baseline) update(o observation) (measured bool) {
	b.level = min(b.level, o.used)
	b.anchors = slices.DeleteFunc(b.anchors, func(a anchor) bool { return o.startedBy(a.lastStart) != a.running })
	switch {
	case !o.steady || o.at.Sub(o.lastEnd) < releaseTime:
		return false
	case o.running == 0:
		if o.finished != b.finished {
			copy(b.recent[1:], b.recent[:])
		}
		b.level, b.recent[0], b.finished = o.used, o.used, o.finished
		return true
	case o.startedBy(o.at.Add(-longTime)) < o.running:
		return false
	}
	if last := len(b.anchors) - 1; last >= 0 && b.anchors[last].running == o.running {
		if measured = b.anchors[last].finished != o.finished; measured {
			b.level = o.used - b.anchors[last].holding
		}
		b.anchors = b.anchors[:last]
	}
	if holding := o.used - b.level; b.little(holding, o) {
		b.anchors = append(b.anchors, anchor{o.starts[o.running-1], o.running, o.finished, holding})
	}
	return measured
}

// gap lets the running requests end before the next ones start. While requests wait, the handler is otherwise never
// idle, and a heap that has grown would be charged to them for ever.
type gap struct {
	until time.Time // when the current gap is given up; zero if there is none

	// The state at the last measurement of the baseline, or at the end of the last gap.
	last     time.Time
	finished uint64
	rounds   int
	// spacing is the number of rounds between gaps. It doubles, because a gap costs up to a round of work.
	spacing int
}

const maxGapSpacing = 16

// update reports whether no request should start. limiting says whether a higher baseline could allow more of them.
func (g *gap) update(o observation, limiting, measured bool, r *ramp) bool {
	switch open := !g.until.IsZero(); {
	case measured || open && o.at.After(g.until):
		g.until, g.last, g.finished, g.rounds = time.Time{}, o.at, o.finished, r.rounds
	case !open && limiting && o.waiting > 0 && o.finished > g.finished && r.rounds >= g.rounds+g.spacing && o.at.Sub(g.last) >= longTime:
		g.until = o.at.Add(2 * (r.duration + releaseTime))
		g.spacing = min(max(1, 2*g.spacing), maxGapSpacing)
	}
	if o.waiting == 0 {
		g.spacing = 0
	}
	return !g.until.IsZero()
}
