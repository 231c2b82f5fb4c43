package concurrency

import (
	"cmp"
	"time"
)

// If n calls have succeeded while one ran into its timeout, then n/2 calls at once take half of that time (Little's law). That is
// the new limit. A record that hangs among quick ones sees many successes, so it lowers nothing. Nor do timeouts among as many calls
// as have succeeded together before: their cause is more likely in the records, or in a service that they use.

const (
	// minTimeouts is by how many the timeouts must outnumber the successes before there is a limit. Only a call's first one counts.
	minTimeouts = 8
	// capacityRounds is how many times its capacity of calls must time out before a function's earlier successes no longer count.
	capacityRounds = 3
	// minLoneTimeouts is how many calls in a row must time out alone to show that the limit does not help.
	minLoneTimeouts = 5
	// A success raises the limit by one, which doubles it in each round. The call must have taken less than quickShare of
	// the timeout, or at most slowdownFactor times as long as the fastest of the others.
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
	capacity  int // the most successes during one successful call, including its own
	excess    int // see minTimeouts
	// limit is 0 if there is none. It ends when it has grown back to ceiling, or when loneTimeouts are used up.
	limit, ceiling, loneTimeouts int
	// useless means that the last limit has not helped, and that no call has succeeded since.
	useless          bool
	timeout, fastest time.Duration
}

func (t *timeoutLimit) calls() int { return cmp.Or(t.limit, Unlimited) }

func (t *timeoutLimit) succeeded(a Attempt, took time.Duration) {
	t.successes, t.excess, t.useless = t.successes+1, max(0, t.excess-1), false
	t.capacity = max(t.capacity, t.successes-a.successes)
	if t.limit == 0 {
		return
	}
	t.loneTimeouts = max(t.loneTimeouts, minLoneTimeouts)
	if float64(took) >= quickShare*float64(t.timeout) {
		t.fastest = min(t.fastest, took)
	}
	if float64(took) < slowdownFactor*float64(t.fastest) {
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
	case t.excess+1 < minTimeouts, running <= t.capacity && t.excess < capacityRounds*t.capacity:
		t.excess++
	case running > 0 && fits < running+minTimeouts:
		t.limit, t.ceiling, t.excess, t.capacity = fits, running+minTimeouts, 0, 0
		t.timeout, t.fastest, t.loneTimeouts = took, took, minLoneTimeouts
		if meanwhile > 0 { // a server may first work through the calls that have timed out
			t.loneTimeouts += t.ceiling / meanwhile
		}
	}
}
