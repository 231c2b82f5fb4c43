package queue

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// FailureMode is a cause of failures that is not the fault of the calls, so that retries at full speed would only use up
// their attempts.
type FailureMode string

const (
	noFailureMode FailureMode = ""
	// RateLimited: calls succeed, but many fail, and a retry has the same chance as a first attempt.
	RateLimited FailureMode = "limit"
	// Outage: no call succeeds any more, not even in the attempt in which calls usually do.
	Outage FailureMode = "outage"
)

const (
	// retriesPerSuccess is how much faster than calls succeed their retries start while RateLimited. The excess finds out
	// whether the function can take more.
	retriesPerSuccess = 1.25
	// minConsecutiveResults is how many attempts in a row must fail for an Outage, and must succeed for the end of a rate limit.
	minConsecutiveResults = 8
	// rateLimitFailureRatio is the share of failures from which there may be a rate limit. Shares that differ by less than similarRatioTolerance are the same.
	rateLimitFailureRatio = 1.0 / 8
	similarRatioTolerance = 1.0 / 4
	// Attempts with one number usually succeed if they have had minUsualSuccessShare of about the last successHistoryLength successes.
	minUsualSuccessShare = 1.0 / 8
	successHistoryLength = 32
	// A failed retry speaks for an Outage only if fewer than mostlyFailingRatio of its number had failed before.
	mostlyFailingRatio = 1.0 / 2
	// recoverableRatio needs first attempts that have minFirstAttemptRatio of the throughput. smoothingSuccesses keeps a few retries from deciding it.
	minFirstAttemptRatio = 1.0 / 6
	smoothingSuccesses   = 2.0
	// A surge begins when more than surgeFailureRatio of about the last surgeHistoryLength first attempts have failed.
	surgeFailureRatio  = 3.0 / 4
	surgeHistoryLength = 16
	// surgeIntervals is for how many success intervals a surge counts as a rate limit without other evidence.
	surgeIntervals = 2
	// maxOutageFactor is the longest Outage, in multiples of weir/retry-max-wait.
	maxOutageFactor = 10
	// failureDecayIntervals is the time constant of the shares of failures, in spans.
	failureDecayIntervals = 8
)

// failureDetector finds a FailureMode in the results of a function's attempts. It compares attempts with the same number, because
// an outage or a limit hits all numbers alike. A bad record fails every retry while other first attempts succeed, and
// a function that lets its callers poll fails every first attempt while later ones succeed: neither is a FailureMode.
//
// It has no clock of its own, and is not safe for concurrent use.
type failureDetector struct {
	// attempts are the first attempts, the second ones, and so on. The last element has the rest.
	attempts [16]attemptStats
	// callTime is the average duration of a successful call.
	callTime    time.Duration
	lastSuccess time.Time
	goodStart   time.Time // the latest start of an attempt that has succeeded
	lastStatus  int       // of a failure
	successes   float64   // the sum of those in attempts
	// firstWorks means that a first attempt has succeeded. firstFailures counts those that have failed.
	firstWorks    bool
	firstFailures int
	retryWorks    bool // a retry has succeeded
	throughput    peakRate
	// latestFirstRatio is the share of failures among the latest first attempts. surgeSince is since when it is high, or zero.
	latestFirstRatio float64
	surgeSince       time.Time
	// goodRetries have succeeded in a row since lastBadRetry.
	goodRetries  int
	lastBadRetry time.Time
	// badStarts are the starts of the last failures that were not expected, oldest first. outageSince is since when all
	// are later than goodStart, or zero. Starts count, because a slow success often ends after many quick failures.
	badStarts   [minConsecutiveResults]time.Time
	outageSince time.Time
}

// attemptStats describes the recent attempts with one number.
type attemptStats struct {
	failed, all float64 // as they had faded at updated
	updated     time.Time
	lastSuccess time.Time
	reliable    bool    // at lastSuccess, fewer than mostlyFailingRatio had failed
	successes   float64 // among about the last successHistoryLength ones of the function
}

func (t *attemptStats) add(now time.Time, memory time.Duration, failed float64) {
	kept := decayWeight(now.Sub(t.updated), memory)
	t.failed, t.all, t.updated = t.failed*kept+failed, t.all*kept+1, now
}

// failureRatio returns the share of failures. There must have been an attempt.
func (t *attemptStats) failureRatio() float64 { return t.failed / t.all }

// decayWeight returns the weight of an event of this age.
func decayWeight(age, memory time.Duration) float64 {
	return math.Exp(-age.Seconds() / memory.Seconds())
}

// successInterval is a time in which a function that works has a success.
func (o *failureDetector) successInterval() time.Duration { return max(time.Second, 2*o.callTime) }

// historyWindow is how long a successful retry and the highest throughput are remembered.
func (o *failureDetector) historyWindow(rules *function.RetryPolicy) time.Duration {
	return max(rules.MaxWait, failureDecayIntervals*o.successInterval())
}

func (o *failureDetector) statsForAttempt(earlier int) *attemptStats {
	return &o.attempts[min(earlier, len(o.attempts)-1)]
}

// recordSuccess counts the success of a call that has had earlier attempts.
func (o *failureDetector) recordSuccess(now time.Time, rules *function.RetryPolicy, earlier int, took time.Duration) {
	if o.callTime == 0 {
		o.callTime = took
	}
	o.callTime += (took - o.callTime) / 8
	t := o.statsForAttempt(earlier)
	t.add(now, failureDecayIntervals*o.successInterval(), 0)
	t.lastSuccess, t.reliable, o.lastSuccess = now, t.failureRatio() < mostlyFailingRatio, now
	o.firstWorks = o.firstWorks || earlier == 0
	if start := now.Add(-took); start.After(o.goodStart) {
		o.goodStart = start
	}
	o.outageSince = time.Time{}
	o.checkOutage(now)
	o.throughput.add(now, o.successInterval(), o.historyWindow(rules))
	if earlier > 0 {
		o.goodRetries++
		o.retryWorks = true
	} else {
		o.checkSurge(now, 0)
	}
	o.successes += 1 - o.successes/successHistoryLength
	for i := range o.attempts {
		o.attempts[i].successes -= o.attempts[i].successes / successHistoryLength
	}
	t.successes++
}

// recordFailure counts a failure that is retried if the call has attempts left.
func (o *failureDetector) recordFailure(now time.Time, rules *function.RetryPolicy, earlier, status int, took time.Duration) {
	o.lastStatus = status
	t, trouble := o.statsForAttempt(earlier), o.failureMode(now, rules)
	if earlier > 0 && trouble == Outage {
		return // it says nothing about the time after the outage
	}
	t.add(now, failureDecayIntervals*o.successInterval(), 1)
	if earlier > 0 {
		o.goodRetries, o.lastBadRetry = 0, now
	} else {
		o.firstFailures++
		o.checkSurge(now, 1)
	}
	if o.usuallySucceeds(t) && (earlier == 0 || t.reliable) || earlier == 0 && o.successes == 0 {
		copy(o.badStarts[:], o.badStarts[1:])
		o.badStarts[minConsecutiveResults-1] = now.Add(-took)
		o.checkOutage(now)
	}
}

// checkSurge counts a first attempt, and notices when most of them begin to fail.
func (o *failureDetector) checkSurge(now time.Time, failed float64) {
	o.latestFirstRatio += (failed - o.latestFirstRatio) / surgeHistoryLength
	switch {
	case o.latestFirstRatio < rateLimitFailureRatio:
		o.surgeSince = time.Time{}
	case o.latestFirstRatio > surgeFailureRatio && o.firstWorks && o.surgeSince.IsZero():
		o.surgeSince = now
		o.forgetFirstSuccesses()
	}
}

// forgetFirstSuccesses is called when a limit may have begun. Beside the first attempts from before it, its retries would look like
// those of bad records.
func (o *failureDetector) forgetFirstSuccesses() { o.attempts[0].all = o.attempts[0].failed }

func (o *failureDetector) checkOutage(now time.Time) {
	if o.outageSince.IsZero() && !o.goodStart.IsZero() && o.badStarts[0].After(o.goodStart) {
		o.outageSince = now
	}
}

// adoptReportedOutage takes over an Outage that another instance, or this one before a restart, has seen.
func (o *failureDetector) adoptReportedOutage(since time.Time, status int) {
	if since.After(o.lastSuccess) && since.After(o.outageSince) {
		o.outageSince, o.lastStatus, o.firstWorks = since, status, true
	}
}

// maxOutageDuration returns how long an Outage may last. Then the function counts as broken, and its calls must end.
func maxOutageDuration(rules *function.RetryPolicy) time.Duration {
	return time.Duration(min(rules.Attempts, maxOutageFactor)) * rules.MaxWait
}

func (o *failureDetector) failureMode(now time.Time, rules *function.RetryPolicy) FailureMode {
	if o.firstAttemptsAlwaysFail() {
		return noFailureMode
	}
	if !o.outageSince.IsZero() && now.Sub(o.lastSuccess) > o.successInterval() {
		if now.Sub(o.outageSince) < maxOutageDuration(rules) {
			return Outage
		}
		return noFailureMode
	}
	if o.goodRetries >= minConsecutiveResults && now.Sub(o.lastBadRetry) > o.successInterval() {
		return noFailureMode
	}
	if now.Sub(o.surgeSince) < surgeIntervals*o.successInterval() {
		return RateLimited // a success takes longer than many failures, so no retry can have shown the limit yet
	}
	for i := 1; i < len(o.attempts); i++ {
		t := &o.attempts[i]
		if o.usuallySucceeds(t) && now.Sub(t.lastSuccess) < o.historyWindow(rules) && t.failureRatio() > rateLimitFailureRatio && o.failsLikeFirstAttempts(now, rules, t) {
			return RateLimited
		}
	}
	return noFailureMode
}

// firstAttemptsAlwaysFail reports whether the function seems to let every caller poll, or has never worked.
func (o *failureDetector) firstAttemptsAlwaysFail() bool {
	return !o.firstWorks && o.firstFailures >= minConsecutiveResults
}

func (o *failureDetector) usuallySucceeds(t *attemptStats) bool {
	return t.successes > minUsualSuccessShare*o.successes
}

// failsLikeFirstAttempts reports whether the retries of t fail as often as first attempts, or there are too few of those to tell.
// The first attempts of a batch have met the limit at full speed, so once they are over, retries may fail less often.
func (o *failureDetector) failsLikeFirstAttempts(now time.Time, rules *function.RetryPolicy, t *attemptStats) bool {
	first := &o.attempts[0]
	age, more := now.Sub(first.updated), t.failureRatio()-first.failureRatio()
	return first.all < successHistoryLength || age >= o.historyWindow(rules) || more < similarRatioTolerance && (more > -similarRatioTolerance || age > o.successInterval())
}

// recoverableRatio estimates which share of the retries in a stage belongs to calls that can succeed: bad records gather in the
// later attempts, and then these succeed less often than first attempts do at the same time. Without those, it is 1.
func (o *failureDetector) recoverableRatio(now time.Time, rules *function.RetryPolicy, s retryStage) float64 {
	first, memory := &o.attempts[0], failureDecayIntervals*o.successInterval()
	// A trickle of first attempts, such as another tenant's, says nothing about the many calls that wait.
	if now.Sub(first.lastSuccess) > memory || first.all-first.failed < minFirstAttemptRatio*o.throughput.perSecond()*memory.Seconds() {
		return 1
	}
	got, expected := smoothingSuccesses, smoothingSuccesses
	for i := 1; i < len(o.attempts); i++ {
		if t := &o.attempts[i]; stageOf(i, rules) == s {
			kept := decayWeight(now.Sub(t.updated), memory)
			got, expected = got+kept*(t.all-t.failed), expected+kept*t.all*(1-first.failureRatio())
		}
	}
	return min(1, got/expected)
}

// rateLimitedRetriesPerSecond returns how many retries may start in a second while RateLimited.
func (o *failureDetector) rateLimitedRetriesPerSecond() float64 {
	return retriesPerSuccess * o.throughput.perSecond()
}

// peakRate is the highest recent number of events per second. With an average, failures that no pace avoids would
// lower the pace, and with it the average, again and again. Time passes for it only with events, so it outlasts an Outage.
type peakRate struct {
	count              int
	spanEnd, windowEnd time.Time
	current, previous  float64 // the peaks of two halves of the window
}

func (p *peakRate) add(now time.Time, span, window time.Duration) {
	if !now.Before(p.spanEnd) {
		p.count, p.spanEnd = 0, now.Add(span)
	}
	if !now.Before(p.windowEnd) {
		p.previous, p.current, p.windowEnd = p.current, 0, now.Add(window/2)
	}
	p.count++
	p.current = max(p.current, float64(p.count)/span.Seconds())
}

func (p *peakRate) perSecond() float64 { return max(p.current, p.previous) }
