package concurrency

import "cmp"

// A limit for timeouts is a trial, and nothing of it outlasts the batch. TestRandomBatchesWithTimeouts judges these rules:
//
//   - Down: if n calls have succeeded during a timeout, n/2 calls at once take half of that time (Little's law). That becomes the
//     limit if far more than n were running. A record that hangs among good ones sees many successes, and lowers nothing.
//   - Up: each success raises the limit by one. After a relapse, the step is smaller, and a slow success takes none. No success lowers
//     the limit, because records differ.
//   - Off: the limit ends when it is well above where it began, or when calls time out even alone.

const (
	// crowdShare of the running calls must succeed during a timeout to show that they are not too many. Otherwise it is a suspect.
	crowdShare = 0.6
	// minSuspects come before a limit. A retry counts less, because its record may hang. A success takes a part of one away.
	minSuspects                = 5
	retryWeight, successWeight = 0.15, 0.5
	// blindDivisor lowers the number of calls if none has succeeded.
	blindDivisor = 6
	// A limit ends at endFactor times the calls before it. By then, a relapse would have shown.
	endFactor = 3
	// Up to provenShare of the calls that have succeeded together, a relapse does not slow the growth: its cause may have been an
	// outage. Each relapse lowers that number by provenDecay.
	provenShare, provenDecay = 0.7, 0.9
	// shortestGrowth forgets the shortest success, a little with each further one. Otherwise one quick record would stop the growth.
	shortestGrowth = 1.003
	// maxPatience is how many hanging records in a row a limit outlasts once it has helped.
	maxPatience = 5
	// maxServerBacklog is how many timeouts a server may need for the calls that wait in it. A replica gets 50 by default.
	maxServerBacklog = 60
	// A limit that has not helped is tried again after pauseShare of its calls as further suspects. After maxFailedTrials, a call must succeed first.
	pauseShare, maxFailedTrials = 0.4, 3
)

// timeoutLimit lowers the number of calls while they time out because of each other.
type timeoutLimit struct {
	successes int
	// round grows when a timeout changes the limit. The calls of earlier rounds say nothing about the new one.
	round    int
	suspects float64
	// Retries count only once a limit hasEnded, so records that have hung among good ones never begin one.
	hasEnded     bool
	failedTrials int
	// level is the last success that took over twice the level before, in seconds. atLevel counts it and the later ones, and
	// proven is the most of these that have run together.
	level, atLevel, proven float64
	limitTrial
}

// limitTrial is zero while there is no limit.
type limitTrial struct {
	limit, callsBefore float64
	// cured counts the retries that have succeeded, less those that have timed out again. While it is 0, the cause may be in the records.
	cured float64
	// patience is how many calls may still time out alone.
	patience float64
	// relapses counts how often the limit has grown too far.
	relapses float64
	hasGrown bool
	// shortest is that of the successes, in seconds.
	shortest, timeout float64
}

func (t *timeoutLimit) calls() int { return cmp.Or(int(t.limit), Unlimited) }

func (t *timeoutLimit) endBatch() { *t = timeoutLimit{successes: t.successes, round: t.round + 1} }

func (t *timeoutLimit) endTrial(suspects float64) {
	t.limitTrial, t.round, t.suspects, t.hasEnded = limitTrial{}, t.round+1, suspects, true
}

func (t *timeoutLimit) succeeded(a *Attempt) {
	t.successes, t.failedTrials = t.successes+1, 0
	took := a.took().Seconds()
	if took > 2*t.level {
		t.level, t.atLevel, t.proven = took, 0, 0
	}
	t.atLevel++
	t.proven = max(t.proven, min(t.atLevel, float64(a.calls), float64(t.successes-a.successes)))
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
	if t.limit < provenShare*t.proven {
		t.limit++
	}
	t.shortest = max(t.timeout/10, min(took, shortestGrowth*cmp.Or(t.shortest, took)))
	if isSlow := took > max(t.timeout/2, 2*t.shortest); !isSlow || t.relapses == 0 {
		t.limit += 1 / (1 + 3*t.relapses*t.relapses)
	}
	if t.limit > endFactor*t.callsBefore {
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
	case a.round != t.round, meanwhile >= crowdShare*float64(a.calls):
	case t.calls() == 1 && t.patience >= 1:
		t.patience--
		t.forgiveRelapse()
	case t.calls() == 1:
		t.failedTrials++
		t.endTrial(-pauseShare * t.callsBefore)
	case t.limit > 0:
		t.lower(a, meanwhile, calls)
	case calls == 1, a.again && !t.hasEnded, t.failedTrials == maxFailedTrials:
	case t.suspects < minSuspects:
		t.suspects += weight
	default:
		t.lower(a, meanwhile, calls)
	}
}

func (t *timeoutLimit) lower(a *Attempt, meanwhile, calls float64) {
	if t.hasGrown && t.cured > 0 {
		t.relapses, t.proven = t.relapses+1, provenDecay*t.proven
	} else if t.limit < provenShare*t.proven && t.relapses > 0 {
		t.forgiveRelapse()
		t.proven /= provenDecay
	}
	t.round, t.hasGrown, t.callsBefore = t.round+1, false, max(t.callsBefore, calls)
	t.timeout, t.limit = a.took().Seconds(), max(1, cmp.Or(meanwhile/2, calls/blindDivisor))
	// If the last successes got slower and slower, they have waited in a server, which first works through the calls that have timed out.
	if meanwhile > 0 && t.level > t.timeout/4 {
		t.patience = max(t.patience, min(2*calls/t.atLevel, maxServerBacklog))
	}
	if t.patience > maxPatience { // each relapse would cost such a server as much again
		t.relapses = max(t.relapses, 1)
	}
}

// forgiveRelapse is called when calls time out although they are few. The last relapse may then have been an outage too.
func (t *timeoutLimit) forgiveRelapse() {
	if t.cured > 0 && t.relapses > 0 {
		t.relapses--
	}
}
