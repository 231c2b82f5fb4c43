package concurrency

import (
	"container/list"
	"time"
)

// Calls that keep the processors busy may never end, such as a converter that loops on one file. So a limit leaves out the calls
// that were overdue when another one succeeded. If all are overdue, one more starts, to find out whether the next records are quicker.
// In a batch of long videos they are not, so the waits between these trials grow.

const (
	// A call is overdue after overdueFactor times the longest recent success, but at least minOverdue.
	overdueFactor = 2
	minOverdue    = 10 * time.Second
	// longestDecay shortens the longest success with each further one. It is halved after 35.
	longestDecay = 0.98
	// maxExtraCalls is how far overdue calls can raise a limit. Each extra call needs memory, and slows the others.
	maxExtraCalls = 8
	// trialWaitFactor times the time without a success must pass before the next trial: they start after 10, 40, 160 and 640 seconds.
	trialWaitFactor = 3
)

// Attempt is a call that has got a slot.
type Attempt struct {
	began, ended time.Time
	element      *list.Element
	// successes and round are those of the timeoutLimit when the call began.
	successes, round int
	// again means that the last attempt has timed out.
	again bool
	// calls were running when it began, including this one.
	calls int
}

func (a *Attempt) took() time.Duration { return a.ended.Sub(a.began) }

// runningCalls knows which of the running calls are overdue.
type runningCalls struct {
	attempts list.List // the oldest first
	batchHistory
}

type batchHistory struct {
	endedAt, succeededAt time.Time
	longest              time.Duration
	// The extra calls may be why a long one has timed out. So there are none from timedOutAt, until a call also times out without them.
	timedOutAt     time.Time
	timesOutAnyway bool
}

func beganAt(e *list.Element) time.Time { return e.Value.(*Attempt).began }

func (r *runningCalls) count() int { return r.attempts.Len() }

func (r *runningCalls) begin(a *Attempt) { a.element = r.attempts.PushBack(a) }

func (r *runningCalls) end(a *Attempt) {
	r.attempts.Remove(a.element)
	r.endedAt = a.ended
}

func (r *runningCalls) succeeded(a *Attempt) {
	r.succeededAt, r.longest = a.ended, max(a.took(), time.Duration(longestDecay*float64(r.longest)))
}

func (r *runningCalls) timedOut(a *Attempt) {
	switch {
	case a.took() < minOverdue:
	case r.timedOutAt.IsZero():
		r.timedOutAt = a.ended
	case !a.began.Before(r.timedOutAt):
		r.timesOutAnyway = true
	}
}

func (r *runningCalls) allowsExtraCalls() bool {
	return r.timedOutAt.IsZero() || r.timesOutAnyway
}

func (r *runningCalls) overdueAfter() time.Duration { return max(minOverdue, overdueFactor*r.longest) }

// leftOut returns how many calls do not count for a limit.
func (r *runningCalls) leftOut() (n int) {
	if !r.allowsExtraCalls() {
		return 0
	}
	latest := r.succeededAt.Add(-r.overdueAfter())
	for e := r.attempts.Front(); e != nil && n < maxExtraCalls && beganAt(e).Before(latest); e = e.Next() {
		n++
	}
	return n
}

// raise adds the extra calls to a limit.
func (r *runningCalls) raise(limit int, now time.Time) int {
	extra := r.leftOut()
	if r.isTrialDue(now) {
		extra = max(extra, r.count()+1-limit)
	}
	return limit + min(extra, maxExtraCalls, Unlimited-limit)
}

func (r *runningCalls) isTrialDue(now time.Time) bool {
	if r.count() == 0 || !r.allowsExtraCalls() {
		return false
	}
	oldest, newest := beganAt(r.attempts.Front()), beganAt(r.attempts.Back())
	withoutSuccess := min(newest.Sub(oldest), newest.Sub(r.succeededAt))
	return now.Sub(newest) >= max(r.overdueAfter(), trialWaitFactor*withoutSuccess)
}

// stalledFor returns the age of the oldest call if the end of any call is overdue, and otherwise 0.
func (r *runningCalls) stalledFor(now time.Time) time.Duration {
	if r.count() == 0 {
		return 0
	}
	age := now.Sub(beganAt(r.attempts.Front()))
	if min(age, now.Sub(r.endedAt)) < r.overdueAfter() {
		return 0
	}
	return age
}
