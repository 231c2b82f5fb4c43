package pause

import (
	"cmp"
	"slices"
	"time"
)

// memorySnapshot is all that a decision depends on. Amounts are in bytes.
type memorySnapshot struct {
	free, limit int64
	// step is how much the usage has grown since the last look.
	step int64
	// known is the size of the largest recent request that has stopped growing.
	known int64
	// stalled is how long paused requests have waited for one that does nothing.
	stalled time.Duration
}

type jobState struct {
	size int64
	age  time.Duration
	// growing means that it has grown lately, or was paused while it grew.
	growing bool
	paused  bool
	// stopping means that it has received SIGTERM, which it can handle only while it runs.
	stopping bool
}

const (
	// The largest request may wait for its client, or for a lock of a paused one. After stallTimeout, the others may
	// use the memory that was kept free for it. After deadlockTimeout, they may also use half of the reserve. That is before
	// the default timeout would end the largest. After maxStallTime, nothing is paused.
	stallTimeout    = 3 * time.Second
	deadlockTimeout = 20 * time.Second
	maxStallTime    = time.Minute
)

// hasAmpleMemory reports whether so much memory is free that no request is paused, whatever it claims: a pause can break a
// program. A later start leaves too little for the largest request, because paused ones keep their memory. From 60 %,
// the ImageMagick load of bench comes close to the limit; from 70 %, some of six Ghostscript jobs fail.
func (s memorySnapshot) hasAmpleMemory() bool { return s.free > s.limit/2 }

// A pause from half of the limit is a precaution, during which the request's own timers run on. So it lasts only until the
// largest request is precautionTime old, which is enough for quick jobs, such as those of ImageMagick. From then on,
// only largestSharePercent of the limit is kept for that request.
const (
	precautionTime      = 2 * time.Second
	largestSharePercent = 55
)

// hasRoomFor reports whether the largest request could still grow to that share, and to the size of all recent ones. Two
// equal requests thus run until the reserve, three until two thirds of the limit, and many until half of it.
func (s memorySnapshot) hasRoomFor(largest jobState) bool {
	return s.free+largest.size > max(s.limit/100*largestSharePercent, s.known+s.reservedBytes())
}

// reservedBytes is the memory that only the largest request may use. It must last until the next look.
func (s memorySnapshot) reservedBytes() int64 { return min(s.limit/10, 512<<20) }

// exceedsKnownSizes reports whether a request grows beyond all recent ones.
func (s memorySnapshot) exceedsKnownSizes(r jobState) bool {
	return r.growing && r.size > s.known+s.known/8
}

// expectedGrowth returns how much a request is expected to grow.
func (s memorySnapshot) expectedGrowth(r jobState, largest bool) (bytes int64) {
	switch {
	case s.exceedsKnownSizes(r):
		return 2 * r.size
	case r.size > s.known/4 || r.paused || largest && r.growing:
		return max(0, s.known-r.size)
	}
	return r.size // it may be a small one
}

// chooseJobsToPause returns which requests should be paused. The largest always runs, so that its memory becomes free. The others
// may grow if their claim fits after those of all larger ones.
func (s memorySnapshot) chooseJobsToPause(all []jobState) (pause []bool) {
	pause = make([]bool, len(all))
	if len(all) < 2 || s.hasAmpleMemory() || s.stalled >= maxStallTime {
		return pause
	}
	order := make([]int, len(all))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(all[b].size, all[a].size) })
	largest, others, reserve := all[order[0]], order[1:], s.reservedBytes()
	if s.stalled >= deadlockTimeout {
		reserve /= 2
	}
	if s.free-s.step < reserve {
		for _, i := range others {
			pause[i] = all[i].paused || s.step > 0
		}
		return pause
	}
	if largest.age >= precautionTime && s.hasRoomFor(largest) {
		return pause
	}
	others = slices.DeleteFunc(others, func(i int) bool { return !all[i].growing || all[i].stopping })
	left := s.free - reserve - s.expectedGrowth(largest, true)
	for _, i := range others {
		left -= s.expectedGrowth(all[i], false)
		pause[i] = left < 0
	}
	for rank, i := range others {
		switch {
		case s.stalled >= stallTimeout && rank == len(others)-1: // one at a time, so that the reserve lasts
			pause[i] = false
		case left < 0 && s.exceedsKnownSizes(largest): // it may need all that is left
			pause[i] = true
		}
	}
	return pause
}

// chooseJobToKill returns the request that must end because pausing is not enough, or -1. It is the largest one that runs and grows.
func (s memorySnapshot) chooseJobToKill(all []jobState) (jobIndex int) {
	victim := -1
	if len(all) < 2 || s.step <= 0 || s.free-min(s.step, s.reservedBytes()/2) > s.reservedBytes()/3 {
		return victim
	}
	for i, r := range all {
		if r.growing && !r.paused && r.size > s.reservedBytes() && (victim < 0 || r.size > all[victim].size) {
			victim = i
		}
	}
	return victim
}
