package concurrency

import (
	"cmp"
	"time"
)

// If n calls have succeeded while one ran into its timeout, then n/2 calls at once take half of that time (Little's law). That is
// the new limit. A record that hangs among quick ones sees many successes, so it lowers nothing.

const (
	// minTimeouts is by how many the timeouts must outnumber the successes before there is a limit. Only a call's first one counts.
	minTimeouts = 8
	// minLoneTimeouts is how many calls in a row must time out alone to show that the limit does not help.
	minLoneTimeouts = 5
	// A success raises the limit by one, which doubles it in each round. The call must have taken less than quickShare of
	// the timeout, or at most slowdownFactor times as long as the fastest one.
	quickShare     = 1.0 / 3
	slowdownFactor = 1.25
)

// Attempt is what a Controller knew when a call got its slot.
type Attempt struct {
	successes int
	alone     bool
}

// timeoutLimit lowers the number of calls while they time out because of each other.
type timeoutLimit struct {
	successes int // since weir's start
	excess    int // see minTimeouts
	// limit is 0 if there is none. It ends when it has grown back to ceiling, or when loneTimeouts are used up.
	limit, ceiling, loneTimeouts int
	// useless means that the last limit has not helped, and that no call has succeeded since.
	useless          bool
	timeout, fastest time.Duration
}

func (t *timeoutLimit) calls() int { return cmp.Or(t.limit, Unlimited) }

func (t *timeoutLimit) succeeded(took time.Duration) {
	t.successes, t.excess, t.useless = t.successes+1, max(0, t.excess-1), false
	if t.limit == 0 {
		return
	}
	t.fastest, t.loneTimeouts = min(t.fastest, took), max(t.loneTimeouts, minLoneTimeouts)
	if float64(took) < max(quickShare*float64(t.timeout), slowdownFactor*float64(t.fastest)) {
		t.limit++
	}
	if t.limit > t.ceiling {
		t.limit = 0
	}
}

func (t *timeoutLimit) timedOut(a Attempt, took time.Duration, again bool, running int) {
	meanwhile := t.successes - a.successes
	fits := max(1, meanwhile/2)
	switch {
	case t.limit > 0 && a.alone && t.loneTimeouts <= 1:
		t.limit, t.useless = 0, true
	case t.limit > 0:
		t.limit = min(t.limit, fits)
		if a.alone {
			t.loneTimeouts--
		}
	case again || t.useless:
	case t.excess+1 < minTimeouts:
		t.excess++
	case fits < running+minTimeouts:
		t.limit, t.ceiling, t.excess = fits, running+minTimeouts, 0
		t.timeout, t.fastest, t.loneTimeouts = took, took, minLoneTimeouts
		if meanwhile > 0 { // a server may first work through the calls that have timed out
			t.loneTimeouts += t.ceiling / meanwhile
		}
	}
}
