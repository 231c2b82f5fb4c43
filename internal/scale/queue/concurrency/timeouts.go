package concurrency

import "cmp"

// A limit for timeouts is a trial, and nothing of it outlasts the batch. TestRandomBatchesWithTimeouts judges these rules:
//
//   - Down: if n calls have succeeded during a timeout, n/2 calls at once take half of that time (Little's law). That becomes the
//     limit if far more than n were running. A record that hangs among good ones sees many successes, and lowers nothing.
//   - Up: a success raises the limit by one. The step is smaller after each relapse, and for a call that came nearer to the timeout than usual.
//   - Off: the limit ends when it is back where it began, or when calls time out even alone.

const (
	// minCrowd is how many calls must be running, or have timed out, before a limit begins.
	minCrowd = 9
	// crowdShare of the running calls must succeed during a timeout to show that they are not too many.
	crowdShare = 0.6
	// blindDivisor lowers the number of calls if none has succeeded.
	blindDivisor = 6
	// headroom is the share of the time up to the timeout that calls may spend waiting for each other.
	headroom = 0.25
	// maxStepDown is how far a slow success can lower the limit.
	maxStepDown = 0.5
	// maxPatience is how many hanging records in a row a limit outlasts once it has helped.
	maxPatience = 5
	// maxServerBacklog is how many timeouts a server may need for the calls that wait in it. A replica gets 50 by default.
	maxServerBacklog = 60
	// Among the suspects, a retry counts less, because its record may hang. A success takes a part of one away.
	retryWeight, successWeight = 0.15, 0.5
	// pauseFactor times the calls must be suspects before a limit that has not helped is tried again. After maxFailedTrials, a call must succeed first.
	pauseFactor, maxFailedTrials = 1.5, 3
)

// timeoutLimit lowers the number of calls while they time out because of each other. Its times are in seconds.
type timeoutLimit struct {
	successes int
	// round grows when a timeout changes the limit. The calls of earlier rounds say nothing about the new one.
	round int
	// suspects counts the timeouts that speak for a limit.
	suspects float64
	// Retries count only once a limit hasEnded, so records that have hung among good ones never begin one.
	hasEnded bool
	// failures counts the limits that have not helped since the last success.
	failures int
	// level is the last success that took over twice the level before, and atLevel counts it and the later ones.
	level, atLevel float64
	limitTrial
}

// limitTrial is zero while there is no limit.
type limitTrial struct {
	// ceiling is the number of calls before the limit.
	limit, ceiling float64
	// cured counts the retries that have succeeded, less those that have timed out again. While it is 0, the cause may be in the records.
	cured float64
	// patience is how many calls may still time out alone.
	patience float64
	// relapses counts how often the limit has grown too far.
	relapses float64
	hasGrown bool
	// usual is the shortest success since one ran alone.
	timeout, usual float64
}

func (t *timeoutLimit) calls() int { return cmp.Or(int(t.limit), Unlimited) }

func (t *timeoutLimit) endBatch() { *t = timeoutLimit{successes: t.successes, round: t.round + 1} }

func (t *timeoutLimit) endTrial(suspects float64) {
	t.limitTrial, t.round, t.suspects, t.hasEnded = limitTrial{}, t.round+1, suspects, true
}

func (t *timeoutLimit) succeeded(a *Attempt) {
	t.successes, t.failures = t.successes+1, 0
	took := a.took().Seconds()
	if took > 2*t.level {
		t.level, t.atLevel = took, 0
	}
	t.atLevel++
	if t.suspects > 0 {
		t.suspects -= successWeight
	}
	if t.limit == 0 || a.round != t.round {
		return
	}
	if a.again {
		t.cured++
	}
	t.patience, t.hasGrown = min(t.cured, maxPatience), true
	step := 1 / (1 + t.relapses)
	if took >= headroom*t.timeout { // a quick record, such as a hit in a cache, is no measure for the others
		if a.calls == 1 || took < cmp.Or(t.usual, t.timeout) {
			t.usual = took
		}
		allowedDelay := max(headroom*(t.timeout-t.usual), t.usual/2)
		step = min(step, 1-(took-t.usual)/allowedDelay)
	}
	t.limit = max(1, t.limit+max(step, -maxStepDown))
	if t.limit > t.ceiling {
		t.endTrial(0)
	}
}

// timedOut counts a timeout. calls includes the attempt.
func (t *timeoutLimit) timedOut(a *Attempt, calls float64) {
	meanwhile, weight := float64(t.successes-a.successes), 1.0
	if a.again {
		t.cured, weight = max(0, t.cured-1), retryWeight
	}
	switch {
	case a.round != t.round, meanwhile >= calls*crowdShare:
	case t.calls() == 1 && t.patience >= 1:
		t.patience--
	case t.calls() == 1:
		t.failures++
		t.endTrial(-pauseFactor * t.ceiling)
	case t.limit > 0:
		t.lower(a, meanwhile, calls)
	case calls == 1, a.again && !t.hasEnded, t.failures == maxFailedTrials:
	case t.suspects+calls < minCrowd:
		t.suspects += weight
	default:
		t.lower(a, meanwhile, calls)
	}
}

func (t *timeoutLimit) lower(a *Attempt, meanwhile, calls float64) {
	if t.hasGrown && t.cured > 0 {
		t.relapses++
	}
	t.round, t.hasGrown = t.round+1, false
	t.timeout, t.ceiling = a.took().Seconds(), max(t.ceiling, calls, minCrowd)
	t.limit = max(1, cmp.Or(meanwhile/2, calls/blindDivisor))
	// If the last successes got slower and slower, they have waited in a server, which first works through the calls that have timed out.
	if meanwhile > 0 && t.level > headroom*t.timeout {
		t.patience = max(t.patience, min(2*calls/t.atLevel, maxServerBacklog))
	}
}
