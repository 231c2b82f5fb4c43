package queue

import (
	"sync/atomic"
	"time"
)

// uptime knows since when an instance has been able to run calls: since its start, a suspension of the machine, or an outage of the
// store. It uses the wall clock, because the monotonic one stops during a suspension.
type uptime struct {
	polledAt, resumedAt latestTime
}

// recordPoll is called whenever the store has responded to a poll.
func (u *uptime) recordPoll(now time.Time, maxAge time.Duration) {
	u.resumedAt.raise(u.since(now, maxAge).UnixMilli())
	u.polledAt.Store(now.UnixMilli())
}

// since returns the end of the last interruption. It ignores those below a tenth of maxAge, or a store that is slow now and then
// would keep calls forever.
func (u *uptime) since(now time.Time, maxAge time.Duration) time.Time {
	if now.Sub(time.UnixMilli(u.polledAt.Load())) > max(maxAge/10, activityReportTTL) {
		return now
	}
	return time.UnixMilli(u.resumedAt.Load())
}

// latestTime is a time that only grows, in Unix milliseconds.
type latestTime struct{ atomic.Int64 }

func (t *latestTime) raise(to int64) {
	if to > t.Load() { // a lost race loses only milliseconds
		t.Store(to)
	}
}
