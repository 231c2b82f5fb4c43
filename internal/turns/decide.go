package turns

import (
	"cmp"
	"slices"
	"time"
)

// situation is all that a decision depends on. Amounts are in bytes.
type situation struct {
	free, limit int64
	// step is how much the usage has grown since the last look.
	step int64
	// known is the size of the largest recent request that has stopped growing.
	known int64
	// stalled is how long paused requests have waited for one that does nothing.
	stalled time.Duration
}

// state is what is known about a request.
type state struct {
	size int64
	// growing means that it has grown lately, or was paused while it grew.
	growing bool
	paused  bool
	// stopping means that it has received SIGTERM, which it can handle only while it runs.
	stopping bool
}

const (
	// The largest request may wait for its client, or for a lock of a paused one. After patience, the others may
	// use the memory that was kept free for it. After deadlockTime, they may also use the reserve. That is before
	// the default timeout would end the largest.
	patience     = 3 * time.Second
	deadlockTime = 20 * time.Second
)

// reserve is the memory that only the largest request may use. It must last until the next look.
func (s situation) reserve() int64 { return min(s.limit/10, 512<<20) }

// claim returns how much a request is expected to grow: to the known size if it is on its way there, else to twice its size.
func (s situation) claim(size int64) int64 {
	if s.known/4 < size && size <= s.known+s.known/8 {
		return max(0, s.known-size)
	}
	return size
}

// decide returns which requests should be paused. The largest always runs, so that its memory becomes free. The others
// run if there is room for their claim after those of all larger ones.
func (s situation) decide(all []state) (pause []bool) {
	pause = make([]bool, len(all))
	if s.stalled >= deadlockTime {
		return pause
	}
	order := make([]int, len(all))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(all[b].size, all[a].size) })
	room := s.free - s.reserve()
	for rank, i := range order {
		r, claim := all[i], s.claim(all[i].size)
		switch {
		case rank == 0:
			if r.growing || r.size < s.known {
				room -= claim
			}
		case s.free-s.step < s.reserve():
			// Growth may be in places that no process shows, such as a tmpfs.
			pause[i] = r.paused || s.step > 0
		case r.growing && !r.stopping && s.stalled < patience:
			room -= claim
			pause[i] = room < 0
		}
	}
	return pause
}

// victim returns the request that must end because pausing is not enough, or -1. It is the largest one that runs and grows.
func (s situation) victim(all []state) int {
	victim := -1
	if len(all) < 2 || s.step <= 0 || s.free-min(s.step, s.reserve()/2) > s.reserve()/3 {
		return victim
	}
	for i, r := range all {
		if r.growing && !r.paused && r.size > s.reserve() && (victim < 0 || r.size > all[victim].size) {
			victim = i
		}
	}
	return victim
}
