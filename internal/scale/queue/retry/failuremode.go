package retry

import (
	"cmp"
	"math"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// FailureMode is a cause of failures that is not the fault of the calls, so that retries at full speed would only use up
// their attempts.
type FailureMode string

const (
	// NoFailureMode: each failure is taken to be the call's own.
	NoFailureMode FailureMode = ""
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
	// An attempt number (first, second and so on) usually succeeds if it accounts for more than minUsualSuccessShare of
	// about the last successHistoryLength successes.
	minUsualSuccessShare = 1.0 / 8
	successHistoryLength = 32
	// A failed retry is evidence of an Outage only if the failure ratio of its attempt number was below mostlyFailingRatio.
	mostlyFailingRatio = 1.0 / 2
	// recoverableRatio makes an estimate only if first attempts account for minFirstAttemptRatio of the throughput. It adds
	// smoothingSuccesses to both sides of its ratio, so that a few retries cannot decide it.
	minFirstAttemptRatio = 1.0 / 6
	smoothingSuccesses   = 2.0
	// A surge begins when more than surgeFailureRatio of about the last surgeHistoryLength first attempts have failed.
	surgeFailureRatio  = 3.0 / 4
	surgeHistoryLength = 16
	// surgeIntervals is for how many success intervals a surge counts as a rate limit without other evidence.
	surgeIntervals = 2
	// maxOutageFactor is the longest Outage, in multiples of weir/retry-max-wait.
	maxOutageFactor = 10
	// failureDecayIntervals is the time constant with which old results lose their weight, in multiples of successInterval.
	failureDecayIntervals = 8
)

// failureDetector infers a FailureMode from the results of a function's attempts. It keeps separate statistics for first
// attempts, second attempts and so on, because an outage or a rate limit affects all of them alike. Two other patterns do
// not, and are no FailureMode. A call with bad input fails every retry, while the first attempts of other calls succeed.
// A function that uses retries for polling fails every first attempt, while later ones succeed.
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
	successes   float64   // the sum of attemptStats.successes
	// firstWorks means that a first attempt has succeeded. firstFailures counts those that have failed.
	firstWorks    bool
	firstFailures int
	retryWorks    bool // a retry has succeeded
	throughput    peakRate
	// latestFirstRatio is the moving average of the failure ratio of first attempts. surgeSince is when a surge began, or
	// zero.
	latestFirstRatio float64
	surgeSince       time.Time
	// goodRetries counts the retries that have succeeded since the last failed one, which ended at lastBadRetry.
	goodRetries  int
	lastBadRetry time.Time
	// badStarts has the start times of the last unexpected failures, oldest first. An outage begins when all of them are
	// after goodStart, and outageSince is that moment, or zero. Start times are compared because a slow success often ends
	// after many quick failures.
	badStarts   [minConsecutiveResults]time.Time
	outageSince time.Time
	polled      bool // the last of badStarts was answered with 503 and Retry-After
	// A late success comes after half of the attempts, or ends an Outage. lateSuccessAt includes those of other instances.
	lateSuccesses int
	lateSuccessAt int64 // in Unix milliseconds
}

// attemptStats describes the recent attempts with one number.
type attemptStats struct {
	failed, all float64 // exponentially decaying counts, as of updated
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

// successInterval returns the time within which a healthy function should have at least one success.
func (d *failureDetector) successInterval() time.Duration { return max(time.Second, 2*d.callTime) }

// historyWindow is how long a successful retry and the highest throughput are remembered.
func (d *failureDetector) historyWindow(rules *function.RetryPolicy) time.Duration {
	return max(rules.MaxWait, failureDecayIntervals*d.successInterval())
}

func (d *failureDetector) statsForAttempt(earlier int) *attemptStats {
	return &d.attempts[min(earlier, len(d.attempts)-1)]
}

// recordSuccess counts a successful attempt. earlier is the number of the call's previous attempts.
func (d *failureDetector) recordSuccess(now time.Time, rules *function.RetryPolicy, earlier int, took time.Duration) {
	if earlier+1 >= (rules.Attempts+1)/2 || earlier > 0 && d.failureMode(now, rules) == Outage {
		d.lateSuccesses++
		d.lateSuccessAt = max(d.lateSuccessAt, now.UnixMilli())
	}
	d.callTime = cmp.Or(d.callTime, took)
	d.callTime += (took - d.callTime) / 8
	t := d.statsForAttempt(earlier)
	t.add(now, failureDecayIntervals*d.successInterval(), 0)
	t.lastSuccess, t.reliable, d.lastSuccess = now, t.failureRatio() < mostlyFailingRatio, now
	d.firstWorks = d.firstWorks || earlier == 0
	if start := now.Add(-took); start.After(d.goodStart) {
		d.goodStart = start
	}
	d.outageSince = time.Time{}
	d.checkOutage(now)
	d.throughput.add(now, d.successInterval(), d.historyWindow(rules))
	if earlier > 0 {
		d.goodRetries++
		d.retryWorks = true
	} else {
		d.checkSurge(now, 0)
	}
	d.successes += 1 - d.successes/successHistoryLength
	for i := range d.attempts {
		d.attempts[i].successes -= d.attempts[i].successes / successHistoryLength
	}
	t.successes++
}

// recordFailure counts a failure that is retried if the call has attempts left.
func (d *failureDetector) recordFailure(now time.Time, rules *function.RetryPolicy, earlier, status int, took time.Duration) {
	d.lastStatus = status
	t, mode := d.statsForAttempt(earlier), d.failureMode(now, rules)
	if earlier > 0 && mode == Outage {
		return // it says nothing about the time after the outage
	}
	t.add(now, failureDecayIntervals*d.successInterval(), 1)
	if earlier > 0 {
		d.goodRetries, d.lastBadRetry = 0, now
	} else {
		d.firstFailures++
		d.checkSurge(now, 1)
	}
	if d.usuallySucceeds(t) && (earlier == 0 || t.reliable) || earlier == 0 && d.successes == 0 {
		d.addBadStart(now, took, false)
	}
}

// recordPoll counts a 503 with Retry-After, with which a function either lets a call poll, or says that it is down.
func (d *failureDetector) recordPoll(now time.Time, earlier int, took time.Duration) {
	if earlier == 0 || d.successes == 0 && d.outageSince.IsZero() {
		d.lastStatus = http.StatusServiceUnavailable
		d.addBadStart(now, took, true)
	}
}

func (d *failureDetector) addBadStart(now time.Time, took time.Duration, polled bool) {
	copy(d.badStarts[:], d.badStarts[1:])
	d.badStarts[minConsecutiveResults-1], d.polled = now.Add(-took), polled
	d.checkOutage(now)
}

// checkSurge counts a first attempt, and notices when most of them begin to fail.
func (d *failureDetector) checkSurge(now time.Time, failed float64) {
	d.latestFirstRatio += (failed - d.latestFirstRatio) / surgeHistoryLength
	switch {
	case d.latestFirstRatio < rateLimitFailureRatio:
		d.surgeSince = time.Time{}
	case d.latestFirstRatio > surgeFailureRatio && d.firstWorks && d.surgeSince.IsZero():
		d.surgeSince = now
		d.forgetFirstSuccesses()
	}
}

// forgetFirstSuccesses drops the successful first attempts from the statistics when a rate limit may have begun.
// Otherwise retries would seem to fail more often than first attempts, which is the pattern of bad input.
func (d *failureDetector) forgetFirstSuccesses() { d.attempts[0].all = d.attempts[0].failed }

// checkOutage takes a function that has never worked for broken, unless it asks its callers to come back.
func (d *failureDetector) checkOutage(now time.Time) {
	if d.outageSince.IsZero() && (!d.goodStart.IsZero() || d.polled || d.lastStatus == http.StatusTooManyRequests) && d.badStarts[0].After(d.goodStart) {
		d.outageSince = now
	}
}

// adoptReportedOutage takes over an Outage that another instance, or this one before a restart, has seen.
func (d *failureDetector) adoptReportedOutage(since time.Time, status int) {
	if since.After(d.lastSuccess) && since.After(d.outageSince) {
		d.outageSince, d.lastStatus, d.firstWorks = since, status, true
	}
}

// maxOutageDuration returns how long an Outage may last. Then the function counts as broken, and its calls must end.
func maxOutageDuration(rules *function.RetryPolicy) time.Duration {
	return time.Duration(min(rules.Attempts, maxOutageFactor)) * rules.MaxWait
}

func (d *failureDetector) failureMode(now time.Time, rules *function.RetryPolicy) FailureMode {
	if d.mayBePolling() {
		return NoFailureMode
	}
	if !d.outageSince.IsZero() && now.Sub(d.lastSuccess) > d.successInterval() {
		if now.Sub(d.outageSince) < maxOutageDuration(rules) {
			return Outage
		}
		return NoFailureMode
	}
	if d.goodRetries >= minConsecutiveResults && now.Sub(d.lastBadRetry) > d.successInterval() {
		return NoFailureMode
	}
	if now.Sub(d.surgeSince) < surgeIntervals*d.successInterval() {
		return RateLimited // a success takes longer than many failures, so no retry can have shown the limit yet
	}
	for i := 1; i < len(d.attempts); i++ {
		t := &d.attempts[i]
		if d.usuallySucceeds(t) && now.Sub(t.lastSuccess) < d.historyWindow(rules) && t.failureRatio() > rateLimitFailureRatio && d.failsLikeFirstAttempts(now, rules, t) {
			return RateLimited
		}
	}
	return NoFailureMode
}

// mayBePolling reports whether the function seems to let every caller poll, or has never worked.
func (d *failureDetector) mayBePolling() bool {
	return !d.firstWorks && d.firstFailures >= minConsecutiveResults || d.polled && !d.outageSince.IsZero()
}

func (d *failureDetector) usuallySucceeds(t *attemptStats) bool {
	return t.successes > minUsualSuccessShare*d.successes
}

// failsLikeFirstAttempts reports whether the retries in t fail about as often as first attempts, or whether there are too
// few recent first attempts to tell. Once first attempts have stopped, a lower failure ratio counts too, because they hit
// the rate limit at full speed and the retries do not.
func (d *failureDetector) failsLikeFirstAttempts(now time.Time, rules *function.RetryPolicy, t *attemptStats) bool {
	first := &d.attempts[0]
	age, more := now.Sub(first.updated), t.failureRatio()-first.failureRatio()
	return first.all < successHistoryLength || age >= d.historyWindow(rules) || more < similarRatioTolerance && (more > -similarRatioTolerance || age > d.successInterval())
}

// recoverableRatio estimates the fraction of a stage's retries that can succeed at all. Calls with bad input accumulate
// in later attempts, so it compares the success ratio of the stage with that of recent first attempts. It returns 1 if
// there are too few of those.
func (d *failureDetector) recoverableRatio(now time.Time, rules *function.RetryPolicy, s Stage) float64 {
	first, memory := &d.attempts[0], failureDecayIntervals*d.successInterval()
	// A trickle of first attempts, such as another tenant's, says nothing about the many calls that wait.
	if now.Sub(first.lastSuccess) > memory || first.all-first.failed < minFirstAttemptRatio*d.throughput.perSecond()*memory.Seconds() {
		return 1
	}
	got, expected := smoothingSuccesses, smoothingSuccesses
	for i := 1; i < len(d.attempts); i++ {
		if t := &d.attempts[i]; (i <= rules.Attempts/2) == (s == stageEarly) {
			kept := decayWeight(now.Sub(t.updated), memory)
			got, expected = got+kept*(t.all-t.failed), expected+kept*t.all*(1-first.failureRatio())
		}
	}
	return min(1, got/expected)
}

// rateLimitedRetriesPerSecond returns how many retries may start in a second while RateLimited.
func (d *failureDetector) rateLimitedRetriesPerSecond() float64 {
	return retriesPerSuccess * d.throughput.perSecond()
}

// peakRate is the highest recent number of events per second. An average would cause a feedback loop: failures that have
// nothing to do with the rate would slow the retries, which would lower the average further. The peak ages only when
// events are added, so it survives an Outage.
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
