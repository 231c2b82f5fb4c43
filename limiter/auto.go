package limiter

import (
	"cmp"
	"context"
	"math"
	"sync/atomic"
	"time"
)

// AutoLimit adjusts the limit of a Limiter when the best value is unknown. It
// looks for the lowest limit above which more concurrency does not increase the
// number of successful responses: from time to time it tries a higher or a lower
// limit, and keeps it if the responses show that it is better (hill climbing).
//
// Use NewAutoLimit, set the fields, then call Run. Nothing else may resize the
// Limiter.
type AutoLimit struct {
	// OnChange, if set, is called by Run after each change of the limit,
	// including trials: several times a second at first, later several times a
	// minute. It must not block.
	OnChange func(Change)
	// GuardTripped, if set, is called by Run every tickInterval. It reports
	// whether a resource guard currently rejects requests.
	GuardTripped func() bool
	// Lasting, if set, is called by Run every tickInterval. It returns how many slots belong to
	// long-lived connections, which do not end by themselves, such as WebSockets. They are added to the
	// limit, up to its maximum. Do not call Observe for them.
	Lasting func() int
	// Unused, if set, is called like Lasting. It returns how many requests have a slot, but still
	// wait for something else. Leave that wait out of the duration for Observe.
	Unused func() int

	l      *Limiter
	search limitSearch

	// Requests increase these counters, and Run resets them. The low half of ended
	// is the number of requests that have ended. The high half is the number of
	// those that ended while the limiter was full.
	_          [64]byte // keeps the counters off the cache line that Run writes
	ended      atomic.Uint64
	timedOut   atomic.Uint64
	duration   atomic.Int64  // sum, in nanoseconds
	durationSq atomic.Uint64 // sum of squares, in squaredDurationUnit²
	waited     atomic.Bool   // a request has waited for its slot
}

// Change is one change of the limit.
type Change struct {
	From, To int
	Cause    Cause
	// InFlight is the mean number of running requests under the limit From.
	// Duration is the mean duration of a request during that time; requests that
	// timed out count towards the duration of the successful ones.
	InFlight float64
	Duration time.Duration
}

// Cause is the reason for a change of the limit.
type Cause string

// The causes of a Change.
const (
	CauseTryHigher Cause = "trying a higher limit"
	CauseTryLower  Cause = "trying a lower limit"
	CauseRevert    Cause = "trial brought no improvement"
	CauseGuard     Cause = "a resource guard rejects requests"
	CauseLasting   Cause = "lasting connections have opened or closed"
)

const (
	// tickInterval is a tenth of the shortest window, so that a harmful trial
	// can be ended long before its window is complete.
	tickInterval = 100 * time.Millisecond
	// squaredDurationUnit is the resolution of the squared durations. It is small
	// compared to a window, and the sum does not overflow for ten thousand hours.
	squaredDurationUnit = 100 * time.Microsecond
	// maxSquaredDuration limits what one request adds to the squared durations.
	maxSquaredDuration = time.Hour
	// initialAutoLimit is the first limit. It does not overload a handler that
	// processes one request at a time, and the limit can still reach hundreds
	// within three windows.
	initialAutoLimit = 4
)

// NewAutoLimit returns an AutoLimit for l and sets the first limit of l. The
// limit stays between 1 and highest.
func NewAutoLimit(l *Limiter, highest int) *AutoLimit {
	highest = min(max(highest, 1), MaxLimit)
	a := &AutoLimit{l: l, search: newLimitSearch(min(initialAutoLimit, highest), highest)}
	l.Resize(a.search.limit)
	return a
}

// Observe records that a request ends, and how long it held its slot. Call it
// before Release. It does not allocate.
func (a *AutoLimit) Observe(duration time.Duration) {
	ended := uint64(1)
	if a.l.Met() {
		ended |= 1 << 32
	}
	a.duration.Add(int64(duration))
	n := uint64(min(max(duration, 0), maxSquaredDuration) / squaredDurationUnit)
	a.durationSq.Add(n * n)
	a.ended.Add(ended)
}

// ObserveTimeout records, in addition to Observe, that a request was ended by
// its timeout: it held a slot without a useful result.
func (a *AutoLimit) ObserveTimeout() { a.timedOut.Add(1) }

// ObserveWait records that a request waited for d before it got its slot. A wait
// shows that the limit was reached, even if the limiter was never full during
// Observe. The length of d is ignored: it does not show whether the limit is too
// low, because with a higher limit the request may wait inside the handler.
func (a *AutoLimit) ObserveWait(d time.Duration) {
	if d > 0 && !a.waited.Load() {
		a.waited.Store(true)
	}
}

// Run adjusts the limit until ctx ends. The last limit remains.
func (a *AutoLimit) Run(ctx context.Context) {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	last, lastRunning := time.Now(), a.l.Stats().RunningSeconds
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		now, running := time.Now(), a.l.Stats().RunningSeconds
		s := a.takeSample()
		s.seconds, s.running = now.Sub(last).Seconds(), running-lastRunning
		last, lastRunning = now, running
		a.apply(a.decideLimit(s))
	}
}

// decideLimit keeps long-lived connections out of the search, which would wait for their end.
func (a *AutoLimit) decideLimit(s sample) limitDecision {
	longLived, unused := 0, 0
	if a.Lasting != nil {
		longLived = a.Lasting()
	}
	if a.Unused != nil {
		unused = a.Unused()
	}
	s.running = max(0, s.running-float64(longLived+unused)*s.seconds)
	d := a.search.tick(s, a.GuardTripped != nil && a.GuardTripped())
	d.limit, d.cause = min(d.limit+longLived, a.search.highest), cmp.Or(d.cause, CauseLasting)
	return d
}

// takeSample returns and resets the counters. A request that ends at the same
// time may be counted partly in this sample and partly in the next.
func (a *AutoLimit) takeSample() sample {
	ended := a.ended.Swap(0)
	s := sample{
		ended:      float64(ended & (1<<32 - 1)),
		full:       float64(ended >> 32),
		timedOut:   float64(a.timedOut.Swap(0)),
		duration:   time.Duration(a.duration.Swap(0)).Seconds(),
		durationSq: float64(a.durationSq.Swap(0)) * squaredDurationUnit.Seconds() * squaredDurationUnit.Seconds(),
	}
	if a.waited.Swap(false) {
		s.full = max(s.full, 1)
	}
	return s
}

func (a *AutoLimit) apply(d limitDecision) {
	from := a.l.Limit()
	if d.limit == from {
		return
	}
	a.l.Resize(d.limit)
	if a.OnChange == nil {
		return
	}
	a.OnChange(Change{
		From: from, To: d.limit, Cause: d.cause,
		InFlight: d.seen.meanInFlight(),
		Duration: time.Duration(d.seen.slotSecondsPerResponse() * float64(time.Second)),
	})
}

// sample contains the measurements of a period of time under one limit. Samples of
// consecutive periods can be added.
type sample struct {
	seconds  float64
	running  float64 // integral of running requests, in request-seconds
	ended    float64 // number of requests that ended
	full     float64 // number of those that ended while the limiter was full
	timedOut float64 // number of those that timed out
	// Sums over the ended requests: duration in seconds, and its square.
	duration, durationSq float64
}

func (s sample) plus(t sample) sample {
	s.seconds += t.seconds
	s.running += t.running
	s.ended += t.ended
	s.full += t.full
	s.timedOut += t.timedOut
	s.duration += t.duration
	s.durationSq += t.durationSq
	return s
}

// halved returns a sample that has half the weight of s when another one is added.
func (s sample) halved() sample {
	return sample{s.seconds / 2, s.running / 2, s.ended / 2, s.full / 2, s.timedOut / 2, s.duration / 2, s.durationSq / 2}
}

// meanInFlight is the mean number of running requests.
func (s sample) meanInFlight() float64 {
	if s.seconds <= 0 {
		return 0
	}
	return s.running / s.seconds
}

// slotSecondsPerResponse is the slot time in seconds per successful response. By Little's law,
// meanInFlight ÷ cost is the rate of successful responses.
//
// It is calculated from the mean duration of the ended requests, not from their
// rate, which is less stable: ten requests of 5 s may all end within the same tenth
// of a second. If no request succeeded, half a response is assumed, so that the
// cost still increases with the number of slots.
func (s sample) slotSecondsPerResponse() float64 {
	if s.ended <= 0 {
		return 0
	}
	return s.duration / max(s.ended-s.timedOut, 0.5)
}

// relativeError is the standard error of cost, as a fraction of cost.
func (s sample) relativeError() float64 {
	if s.ended <= 0 || s.duration <= 0 {
		return 0
	}
	mean := s.duration / s.ended
	variance := max(s.durationSq/s.ended-mean*mean, 0)
	return math.Sqrt(variance/s.ended) / mean
}

// slotHoldTime is the mean total duration of the request that occupies a slot,
// averaged over the slots: if most requests take 5 ms and some take 2 s, it is
// close to 2 s. Most requests that run now have ended after that time.
func (s sample) slotHoldTime() float64 {
	if s.duration <= 0 {
		return 0
	}
	return s.durationSq / s.duration
}

// A window is a sample that is large enough to judge a limit.
const (
	windowMinSeconds  = 1.0
	windowMinRequests = 10
	// windowMaxRelativeError is the relative error at which a window is complete.
	windowMaxRelativeError = 0.03
	// windowMaxSlotTurnovers is the maximum length of a window, in turnovers, if its error
	// stays above windowMaxRelativeError. For the trial of a higher limit, it is one.
	windowMaxSlotTurnovers = 2
	// windowMinEndedShare is the share of the slot time that the ended requests must
	// account for. At the start and after an increase of the limit, short
	// requests end first and make the handler look too fast.
	windowMinEndedShare = 0.9
)

// isCompleteWindow reports whether s is a complete window.
func (s sample) isCompleteWindow(maxTurnovers float64) bool {
	if s.seconds < windowMinSeconds || s.ended < windowMinRequests || s.duration < windowMinEndedShare*s.running {
		return false
	}
	return s.relativeError() <= windowMaxRelativeError || s.seconds >= maxTurnovers*s.slotHoldTime()
}

// Ratios are expressed as logarithms: log(2) means twice as much.
const (
	// minThroughputGain is the share of the ideal gain that a higher limit must reach to be
	// kept: with twice the slots, 2^minThroughputGain times the responses.
	minThroughputGain = 0.2
	// idealGainTolerance is the part of the ideal gain that may be missing if a higher
	// limit is nearly ideal. A lower limit would then clearly reduce the number of
	// responses, and is not tried soon.
	idealGainTolerance = 0.2
	// maxThroughputLoss is the loss of responses that ends the trial of a higher limit before
	// its window is complete.
	maxThroughputLoss = 0.2
	// Factors between the current limit and the one that is tried. The next trial
	// after a failed one uses minTrialFactor. While trials succeed, the factor grows to
	// one of the maximums.
	minTrialFactor    = 1.25
	maxIncreaseFactor = 4.0
	maxDecreaseFactor = 2.0
	// settleSlotTurnovers is how many turnovers after a change are ignored.
	settleSlotTurnovers = 1.5
	// maxWindowsBetweenHigherTrials and maxWindowsBetweenLowerTrials are the longest intervals between trials, in windows.
	// A trial of a higher limit increases the latency a little, and a trial of a
	// lower limit reduces the number of responses. When the handler becomes slower,
	// new trials start earlier. When it becomes faster, that may not be visible
	// before the next trial.
	maxWindowsBetweenHigherTrials = 8
	maxWindowsBetweenLowerTrials  = 32
	// costChangeThreshold is the change of cost that shows that the handler or its load has
	// changed.
	costChangeThreshold = 0.25
	// guardDecreaseFactor reduces the limit once per window while a resource guard
	// rejects requests.
	guardDecreaseFactor = 0.9
	// minConcurrencyIncrease is the smallest assumed increase of running requests in a trial.
	// If the increase is smaller, the limit is rarely reached, and a higher one does
	// no harm as long as the cost stays the same.
	minConcurrencyIncrease = 0.05
)

// limitSearch decides on the limit. It uses neither the clock nor the Limiter:
// tick gets what was measured and returns the decision.
//
// Its goal is to reach, within 30 s, 90 % of the successful responses of the best fixed
// limit with at most twice its p99 latency. This command simulates many kinds of handlers
// and prints both ratios: SOAK=1 go test ./limiter -run Compared -v
//
// Each window gives one point of the handler's curve: the number of requests in flight, and
// the cost of a successful response. A timeout is no success, and so it raises the cost.
// The rules are:
//
//   - A trial raises or lowers the limit by a factor, which grows while trials succeed. The
//     limit rises only if it was reached or if requests waited.
//   - A higher limit is kept if it gains, or may gain, minThroughputGain of what a perfectly scaling
//     handler would gain. A lower limit is kept if it certainly loses less than that.
//     "Certainly" refers to the standard error of the two windows.
//   - A higher limit that clearly loses responses is given up before its window is complete.
//   - After failed trials, trials become rare: one higher limit in nine windows, and one lower
//     limit in thirty-three. If the cost changes by costChangeThreshold, both are due after one more window.
//   - After each change, settleSlotTurnovers are ignored.
//   - While a resource guard rejects requests and at least half of the limit is in flight,
//     the limit falls by a tenth per second.
//
// The usual rule, which compares the latency of each second with a long-term average and
// lowers the limit after timeouts, does not reach the goal. The average follows the latency
// that the limit itself causes, so the limit keeps rising. With a mix of short and long
// requests, the mean latency varies so much that the limit drops at random. And if some
// requests time out with any limit, as under overload, the limit ends at 1.
type limitSearch struct {
	highest int
	limit   int // the best known limit
	trial   int // the limit that is being tried, or 0

	current sample  // under the current limit
	settle  float64 // seconds of current to ignore after a change; 0 if they are over

	baseline     sample  // under the best known limit, since the last trial
	baselineCost float64 // cost when the best known limit was last measured

	higher, lower trialSchedule
	// lowerFirst is set after a failed trial of a higher limit, and when the
	// handler became slower: a lower limit is tried next.
	lowerFirst bool
	// slower is set when the handler became slower, until the next trial ends. A
	// lower limit is then tried even if the limit is not reached.
	slower bool
}

// trialSchedule is the schedule of trials in one direction, in windows.
type trialSchedule struct {
	factor   float64 // for the next trial
	interval int     // from a failed trial to the next
	due      int     // windows until the next trial
}

// limitDecision is the limit from now on, why it changed, and what was measured
// under the previous one.
type limitDecision struct {
	limit int
	cause Cause
	seen  sample
}

func newLimitSearch(start, highest int) limitSearch {
	return limitSearch{
		highest: highest, limit: start,
		higher: trialSchedule{factor: maxIncreaseFactor, interval: 1},
		lower:  trialSchedule{factor: maxDecreaseFactor, interval: 1, due: 1},
	}
}

// tick must be called at least ten times per window, with what was measured
// since the last call.
func (c *limitSearch) tick(s sample, guardTripped bool) limitDecision {
	c.current = c.current.plus(s)
	switch {
	case guardTripped:
		return c.reduceForGuard()
	case c.trial > c.limit && c.trialReducesThroughput():
		return c.revertTrial(c.current, 2)
	case c.settle > 0 && c.current.seconds < max(c.settle, c.current.slotHoldTime()):
		return c.keepLimit() // longer than settle if the trial makes the handler slower
	case c.settle > 0:
		c.settle, c.current = 0, sample{}
		return c.keepLimit()
	case !c.current.isCompleteWindow(c.maxSlotTurnovers()):
		if c.trial == 0 && c.current.seconds >= windowMinSeconds && c.current.full == 0 && c.current.meanInFlight() < float64(c.limit)/2 {
			c.current = sample{} // little load: do not mix it with the load that follows
		}
		return c.keepLimit()
	}
	window := c.current
	c.current = sample{}
	if c.trial != 0 {
		return c.evaluateTrial(window)
	}
	return c.nextTrial(window)
}

func (c *limitSearch) maxSlotTurnovers() float64 {
	if c.trial > c.limit {
		return 1
	}
	return windowMaxSlotTurnovers
}

func (c *limitSearch) keepLimit() limitDecision {
	if c.trial != 0 {
		return limitDecision{limit: c.trial}
	}
	return limitDecision{limit: c.limit}
}

// reduceForGuard lowers the limit once per window while a resource guard rejects
// requests, and postpones trials of higher limits.
func (c *limitSearch) reduceForGuard() limitDecision {
	c.higher.interval, c.higher.due, c.higher.factor = maxWindowsBetweenHigherTrials, maxWindowsBetweenHigherTrials, minTrialFactor
	if c.trial != 0 {
		return c.revertTrial(c.current, 2)
	}
	if c.current.seconds < windowMinSeconds {
		return c.keepLimit()
	}
	window := c.current
	c.current, c.settle, c.baseline = sample{}, 0, sample{}
	if window.meanInFlight() >= float64(c.limit)/2 {
		c.limit = max(1, int(guardDecreaseFactor*float64(c.limit)))
	}
	return limitDecision{c.limit, CauseGuard, window}
}

// nextTrial decides after a window under the best known limit whether to try
// another one.
func (c *limitSearch) nextTrial(window sample) limitDecision {
	if c.requestCostChanged(window) {
		return c.keepLimit()
	}
	c.baseline = c.baseline.plus(window)
	c.baselineCost = c.baseline.slotSecondsPerResponse()
	c.higher.due--
	c.lower.due--
	tryHigher := c.higher.due < 0 && window.full > 0 && c.limit < c.highest
	busy := window.full > 0 && window.meanInFlight() >= float64(c.limit)/2
	tryLower := c.lower.due < 0 && (busy || c.slower) && c.limit > 1
	switch {
	case tryLower && (c.lowerFirst || !tryHigher):
		return c.startTrial(c.nextLowerLimit(window), CauseTryLower, window)
	case tryHigher:
		return c.startTrial(c.nextHigherLimit(), CauseTryHigher, window)
	}
	return c.keepLimit()
}

// requestCostChanged reports whether the handler or its load differs from before.
// Trials in both directions are then due, but only after the next window: the
// change happened within this one.
func (c *limitSearch) requestCostChanged(window sample) bool {
	change := math.Log(window.slotSecondsPerResponse() / c.baselineCost)
	if c.baselineCost <= 0 || math.Abs(change) <= max(costChangeThreshold, 3*window.relativeError()) {
		return false
	}
	c.higher.interval, c.higher.due = 1, 0
	c.lower.interval, c.lower.due = 1, 0
	c.slower = change > 0
	c.lowerFirst = c.slower
	c.baseline, c.baselineCost = sample{}, window.slotSecondsPerResponse()
	return true
}

func (c *limitSearch) nextHigherLimit() int {
	return min(max(c.limit+1, int(math.Round(float64(c.limit)*c.higher.factor))), c.highest)
}

// nextLowerLimit is the lower limit to try next. It is below the number of running
// requests; otherwise the trial would change nothing.
func (c *limitSearch) nextLowerLimit(window sample) int {
	factor := c.lower.factor
	if window.timedOut > window.ended/2 {
		factor = maxDecreaseFactor
	}
	from := min(float64(c.limit), math.Ceil(window.meanInFlight()))
	return max(1, min(c.limit-1, int(math.Round(from/factor))))
}

func (c *limitSearch) startTrial(limit int, cause Cause, window sample) limitDecision {
	c.trial, c.settle = limit, settleSlotTurnovers*window.slotHoldTime()
	return limitDecision{limit, cause, window}
}

// evaluateTrial compares the window of a trial with the baseline. If the trial is
// better, its limit becomes the best known one, and the next trial starts from
// there while the limit is reached.
func (c *limitSearch) evaluateTrial(window sample) limitDecision {
	c.slower = false
	uncertainty := math.Hypot(window.relativeError(), c.baseline.relativeError())
	if c.trial > c.limit {
		increase, costIncrease := compareSamples(c.baseline, window)
		switch {
		// Half of the uncertainty counts in favor of the trial. The uncertainty is
		// high when durations differ widely, and a limit that is too high does
		// little harm then.
		case costIncrease > (1-minThroughputGain)*increase+uncertainty/2:
			return c.revertTrial(window, 2)
		case costIncrease < idealGainTolerance*increase:
			c.lower.interval, c.lower.due = maxWindowsBetweenLowerTrials, maxWindowsBetweenLowerTrials
		default:
			c.lower.interval, c.lower.due = 1, 0
		}
		c.higher.factor, c.higher.due = min(c.higher.factor*c.higher.factor, maxIncreaseFactor), 0
	} else {
		increase, costIncrease := compareSamples(window, c.baseline)
		if costIncrease <= (1-minThroughputGain)*increase+uncertainty {
			return c.revertTrial(window, 4)
		}
		c.lower.factor, c.lower.due = min(c.lower.factor*math.Sqrt(c.lower.factor), maxDecreaseFactor), 0
	}
	c.lowerFirst = c.trial < c.limit
	c.limit, c.trial = c.trial, 0
	c.baseline, c.baselineCost = sample{}, window.slotSecondsPerResponse()
	return c.nextTrial(window)
}

// revertTrial ends a failed trial. The interval until the next trial in the same
// direction is multiplied by delay.
func (c *limitSearch) revertTrial(seen sample, delay int) limitDecision {
	t, maxInterval := &c.higher, maxWindowsBetweenHigherTrials
	c.lowerFirst = true
	if c.trial < c.limit {
		t, maxInterval, c.lowerFirst = &c.lower, maxWindowsBetweenLowerTrials, false
	}
	t.interval = min(delay*t.interval, maxInterval)
	t.due, t.factor = t.interval, minTrialFactor
	c.settle = settleSlotTurnovers * max(c.baseline.slotHoldTime(), seen.slotHoldTime())
	c.trial, c.current, c.baseline = 0, sample{}, c.baseline.halved()
	return limitDecision{c.limit, CauseRevert, seen}
}

// trialReducesThroughput reports whether the trial of a higher limit clearly reduces the number
// of responses. It is then ended before its window is complete.
func (c *limitSearch) trialReducesThroughput() bool {
	if c.current.ended < windowMinRequests || c.baseline.slotSecondsPerResponse() <= 0 {
		return false
	}
	costIncrease := math.Log(c.current.slotSecondsPerResponse()/c.baseline.slotSecondsPerResponse()) - 3*(c.current.relativeError()+c.baseline.relativeError())
	return costIncrease > math.Log(float64(c.trial)/float64(c.limit))+maxThroughputLoss
}

// compareSamples returns, as logarithms, the increase from low to high of the number of
// running requests and of the cost of a successful response. With an ideal handler
// the cost stays the same. With an overloaded one it increases as much as the
// number of running requests.
func compareSamples(low, high sample) (increase, costIncrease float64) {
	if low.running <= 0 || low.slotSecondsPerResponse() <= 0 {
		return minConcurrencyIncrease, 0 // nothing was measured
	}
	increase = math.Log(high.meanInFlight() / low.meanInFlight())
	return max(increase, minConcurrencyIncrease), math.Log(high.slotSecondsPerResponse() / low.slotSecondsPerResponse())
}
