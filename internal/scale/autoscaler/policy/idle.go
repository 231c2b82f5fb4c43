package policy

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// idleTracker is since when a function has had no requests. The clocks of other
// machines are used only in the first evaluation. Later it is enough that one of
// their timestamps has changed: then there was a request since the last
// evaluation.
type idleTracker struct {
	since time.Duration // the last activity
	// known: since is valid, because all pods and all instances of weir were read at least once.
	known bool
	// initialized: the timestamps below are those of an earlier evaluation.
	initialized bool
	// start is the latest one of all pods. It stays the same if the next sample does not
	// contain that pod. Otherwise the next reading of the pod would look like a new
	// request.
	start, end, wake time.Time
	allReadAt        time.Duration // when all pods were last read
}

// infiniteIdleTime is longer than any function is idle, and sums of it do not overflow.
const infiniteIdleTime = time.Duration(math.MaxInt64 / 4)

// timedDemand is a Demand with its time on both clocks.
type timedDemand struct {
	now     time.Time
	at      time.Duration
	elapsed time.Duration // since the last evaluation
	demand  *Demand
}

func (i idleTracker) observe(o timedDemand) idleTracker {
	d := o.demand
	maxAge := o.elapsed
	if !i.initialized {
		maxAge = infiniteIdleTime
		i.since = o.at - timeSince(o.now, d.Created, maxAge)
	}
	i.since = max(i.since,
		o.activityTime(i.start, d.LastStart, maxAge),
		o.activityTime(i.end, d.LastEnd, maxAge),
		o.activityTime(i.wake, d.LastWake, maxAge))
	if d.Complete && d.UnreadPods == 0 {
		i.start, i.allReadAt = d.LastStart, o.at
	} else if d.LastStart.After(i.start) {
		i.start = d.LastStart
	}
	i.end, i.wake = d.LastEnd, d.LastWake
	i.initialized = true
	if !i.known && d.LoadKnown && d.Complete && d.PeersRead && d.UnreadPods == 0 {
		i.known, i.since = true, o.at
	}
	if d.active() {
		i.since = o.at
	}
	return i
}

// mustReadAllPods reports whether all pods must be read because a sample shows no
// requests, and the others were not read since the last activity. Their older
// requests would otherwise look new when they are read before scaling to zero.
func (i idleTracker) mustReadAllPods(d *Demand) bool { return !d.active() && i.allReadAt < i.since }

// activityTime returns the time of the request that has changed a timestamp, on the State's
// clock. If the timestamp has not changed, it returns a time very long ago.
func (o timedDemand) activityTime(before, after time.Time, maxAge time.Duration) (onStateClock time.Duration) {
	if !after.After(before) {
		return -infiniteIdleTime
	}
	return o.at - timeSince(o.now, after, maxAge)
}

// timeSince is how long ago t was, from 0 to maxAge.
func timeSince(now, t time.Time, maxAge time.Duration) time.Duration {
	return min(max(0, now.Sub(t)), maxAge)
}

// idleFor is the time without activity. A wake-up time of the schedule counts as
// activity.
func (s *State) idleFor(now time.Time, spec *function.Spec) time.Duration {
	idle := s.at - s.idle.since
	if at, ok := spec.Schedule.LastWakeTime(now); ok {
		idle = min(idle, now.Sub(at))
	}
	return max(0, idle)
}
