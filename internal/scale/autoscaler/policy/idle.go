package policy

import (
	"cmp"
	"math"
	"time"
)

// idleTime is since when a function has had no requests. The clocks of other
// machines are used only in the first evaluation. Later it is enough that one of
// their timestamps has changed: then there was a request since the last
// evaluation.
type idleTime struct {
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

func (i *idleTime) observe(e *evaluation) {
	if e.woken {
		i.since = e.at
	}
	maxAge := e.elapsed
	if !i.initialized {
		maxAge = infiniteIdleTime
		i.since = e.at - timeSince(e.now, e.Created, maxAge)
	}
	i.since = max(i.since,
		e.activityTime(i.start, e.LastStart, maxAge),
		e.activityTime(i.end, e.LastEnd, maxAge),
		e.activityTime(i.wake, e.LastWake, maxAge))
	if e.Complete && e.UnreadPods == 0 {
		i.start = e.LastStart
		i.allReadAt = e.at
	} else if e.LastStart.After(i.start) {
		i.start = e.LastStart
	}
	i.end = e.LastEnd
	i.wake = e.LastWake
	i.initialized = true
	if !i.known && e.LoadKnown && e.Complete && e.PeersRead && e.UnreadPods == 0 {
		i.known = true
		i.since = e.at
	}
	if e.active() {
		i.since = e.at
	}
}

// measure gives the evaluation the idle time, and the Decision its limit. A wake-up time of the schedule counts as activity.
//
// The idle time is unconfirmed if a sample shows no requests, and the other pods were not read since the last activity. Their
// older requests would look new if they were first read just before scaling to zero.
func (i *idleTime) measure(e *evaluation) {
	e.idle = max(0, e.at-i.since)
	wokenAt, isScheduled := e.spec.Schedule.LastWakeTime(e.now)
	if isScheduled {
		e.idle = timeSince(e.now, wokenAt, e.idle)
	}
	e.idleKnown = i.known
	e.idleUnconfirmed = !e.active() && i.allReadAt < i.since
	if !e.spec.ScaleToZero {
		return
	}
	e.out.Idle = e.idle
	e.out.IdleAfter = cmp.Or(e.HibernateAfter, e.spec.Schedule.IdleTimeout(e.now, e.spec.ZeroAfter))
	e.out.BusyReason = e.BusyReason
	e.out.sleep.isBlocked = e.ZeroBlocker.Blocks()
	e.out.sleep.idleSinceSchedule = isScheduled && e.now.Sub(wokenAt)-e.idle <= 2*TickInterval // the wake-up itself is activity, too
}

// activityTime returns the time of the request that has changed a timestamp, on the State's
// clock. If the timestamp has not changed, it returns a time very long ago.
func (e *evaluation) activityTime(before, after time.Time, maxAge time.Duration) (onStateClock time.Duration) {
	if !after.After(before) {
		return -infiniteIdleTime
	}
	return e.at - timeSince(e.now, after, maxAge)
}

// timeSince is how long ago t was, from 0 to maxAge.
func timeSince(now, t time.Time, maxAge time.Duration) time.Duration {
	return min(max(0, now.Sub(t)), maxAge)
}
