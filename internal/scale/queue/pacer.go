package queue

import (
	"log/slog"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// outageProbeInterval is the time between two retries in an Outage, unless few calls are held.
	outageProbeInterval = time.Second
	// retryBurstWindow is how long a tokenBucket accumulates unused tokens.
	retryBurstWindow = 250 * time.Millisecond
	// Held calls are recalled every minRedeliverInterval to maxRedeliverInterval, depending on the rate.
	minRedeliverInterval = 20 * time.Millisecond
	maxRedeliverInterval = 100 * time.Millisecond
	// redeliverMargin keeps a call from being recalled when the store may already have delivered it again.
	redeliverMargin = time.Second
	// The log reports a FailureMode when calls have been held for failureModeLogDelay, and at most once in failureModeLogInterval.
	failureModeLogDelay    = time.Second
	failureModeLogInterval = time.Minute
	// rateTimeConstant is the time constant of the rate that users see.
	rateTimeConstant = 5 * time.Second
)

// retryStage says how many of its attempts a call has used. Calls of an earlier stage go first.
type retryStage int

const (
	retryStageEarly retryStage = iota // up to half
	retryStageLate
	retryStageLast // one attempt is left, which cannot be repeated, and so must not probe an Outage
	numRetryStages
)

func stageOf(r *storage.Record, rules *function.RetryPolicy) retryStage {
	switch {
	case r.Attempts <= rules.Attempts/2:
		return retryStageEarly
	case r.Attempts < rules.Attempts-1 || canBeSpared(r, rules):
		return retryStageLate
	}
	return retryStageLast
}

// retryPacer slows down the retries of one function while it has a FailureMode. While RateLimited, retries start a little
// faster than calls succeed. In an Outage, occasional retries probe whether the function has recovered. First attempts
// are never delayed.
//
// All other retries are held: they go back to the store with a long delay, without using up an attempt. When a retry may
// start, the pacer recalls it with Store.RedeliverNow. A held call thus needs little memory, and is still delivered again
// if this instance dies.
type retryPacer struct {
	log *slog.Logger

	mu       sync.Mutex
	detector failureDetector
	// held has the held calls by stage. The newest is normally recalled first, so that a polling call gets the several
	// attempts that it needs. In an Outage after a retry has succeeded, the oldest goes first. Otherwise the same calls
	// would spend their attempts as probes each time that a quota runs out.
	held      [numRetryStages][]heldCall
	heldSince time.Time // zero while none is held
	// starts limits how fast retries start, and recalls limits how fast they are recalled. They are separate because retries
	// also arrive without a recall, and a recalled one may go to another instance.
	starts, recalls tokenBucket
	// After a FailureMode has ended, held calls are recalled in batches. These are the size and the time of the last one.
	released   int
	releasedAt time.Time

	started   float64 // an exponentially decaying count of retries, as of startedAt
	startedAt time.Time
	lastDue   time.Time // of the calls that this instance has delayed
	logged    FailureMode
	loggedAt  time.Time
}

// heldCall is a call that the store delivers again at due, unless it is recalled.
type heldCall struct {
	receipt storage.Receipt
	due     int64 // in Unix seconds, which saves memory
}

// tokenBucket is a token bucket whose rate may change at any time.
type tokenBucket struct {
	tokens  float64
	updated time.Time
}

func (a *tokenBucket) take(now time.Time, perSecond, cost float64) bool {
	a.tokens = min(a.tokens+perSecond*now.Sub(a.updated).Seconds(), max(1.5, perSecond*retryBurstWindow.Seconds()))
	a.updated = now
	if a.tokens < cost {
		return false
	}
	a.tokens -= cost
	return true
}

// recordAttempt records the result of an attempt. earlier is the number of the call's previous attempts. It returns when
// the current Outage began, or zero.
func (p *retryPacer) recordAttempt(now time.Time, rules *function.RetryPolicy, earlier int, a *Response, took time.Duration) (outageSince time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case a.Status == http.StatusServiceUnavailable && a.Header.Get("Retry-After") != "":
		p.detector.recordPoll(now, earlier, took)
	case isRetried(rules, a):
		p.detector.recordFailure(now, rules, earlier, a.Status, took)
	case a.Status/100 == 2:
		p.detector.recordSuccess(now, rules, earlier, took)
	}
	if p.detector.mayBePolling() {
		return time.Time{}
	}
	return p.detector.outageSince
}

// recordPeerSuccess is called when another instance has seen a first attempt succeed.
func (p *retryPacer) recordPeerSuccess() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.detector.firstWorks = true
}

// forgetHeld is called while the function has no calls. The held ones have been canceled, or have run elsewhere.
func (p *retryPacer) forgetHeld() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.logged != noFailureMode {
		p.log.Info("no asynchronous call waits for a retry any more")
	}
	p.held, p.heldSince, p.logged = [numRetryStages][]heldCall{}, time.Time{}, noFailureMode
	p.detector.lateSuccesses = 0
}

func (p *retryPacer) adoptReportedOutage(since time.Time, status int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.detector.adoptReportedOutage(since, status)
}

// retriesPerSecond returns how many retries may start in a second. In a long Outage with few held calls, probes become
// rarer, so that they do not use up the attempts of these calls.
func (p *retryPacer) retriesPerSecond(now time.Time, mode FailureMode) float64 {
	if mode == RateLimited {
		return p.detector.rateLimitedRetriesPerSecond()
	}
	age := now.Sub(p.detector.outageSince)
	return 1 / max(outageProbeInterval, age/time.Duration(1+len(p.held[p.nextStage()]))).Seconds()
}

// tryStartRetry reports whether a retry in stage s may start now. If so, it takes the retry's tokens from a.
func (p *retryPacer) tryStartRetry(a *tokenBucket, now time.Time, rules *function.RetryPolicy, mode FailureMode, s retryStage) bool {
	cost := 1.0
	if mode == RateLimited {
		cost = p.detector.recoverableRatio(now, rules, s) // otherwise calls with bad input would use up the tokens
	}
	isTurn := s <= p.nextStage()
	// If no retry has ever succeeded, the apparent Outage may be a function that uses retries for polling. A call may then
	// go on into the late stage to find out. Otherwise earlier stages go first, so that each call has attempts left for a
	// rate limit after the Outage.
	if mode == Outage {
		isTurn = s != retryStageLast && (isTurn || !p.detector.retryWorks)
	}
	return isTurn && a.take(now, p.retriesPerSecond(now, mode), cost)
}

// nextStage returns the earliest stage that has held calls, or retryStageLast.
func (p *retryPacer) nextStage() (s retryStage) {
	for s < retryStageLast && len(p.held[s]) == 0 {
		s++
	}
	return s
}

// admitOrDelay returns 0 if the retry of a call that has had some attempts may start. Otherwise it returns the delay with
// which the call is held. That grows with the FailureMode's age, and ends in time for an attempt before the call's expiry.
func (p *retryPacer) admitOrDelay(now time.Time, rules *function.RetryPolicy, rec *storage.Record, expiry time.Time) (delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if mode := p.detector.failureMode(now, rules); mode != noFailureMode && !p.tryStartRetry(&p.starts, now, rules, mode, stageOf(rec, rules)) {
		delay = rules.MaxWait
		if !p.heldSince.IsZero() {
			delay = max(delay, min(now.Sub(p.heldSince), maxOutageDuration(rules)/2))
		}
		delay = min(delay+2*redeliverMargin, expiry.Sub(now)-max(rules.MinWait, redeliverMargin))
	}
	if delay > 0 {
		return delay
	}
	p.started, p.startedAt = p.started*decayWeight(now.Sub(p.startedAt), rateTimeConstant)+1, now
	return 0
}

// recordDelayed notes that the store delivers a call again at due.
func (p *retryPacer) recordDelayed(due time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if due.After(p.lastDue) {
		p.lastDue = due
	}
}

// hold adds a call that the store has taken back until due.
func (p *retryPacer) hold(now time.Time, receipt storage.Receipt, due time.Time, s retryStage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.heldSince.IsZero() {
		p.heldSince = now
	}
	p.held[s] = append(p.held[s], heldCall{receipt, due.Unix()})
}

// releaseHeld returns the held calls whose turn it is, and when to ask again, which is zero if there is nothing to wait for.
func (p *retryPacer) releaseHeld(now time.Time, rules *function.RetryPolicy) (receipts []storage.Receipt, again time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.heldSince.IsZero() && p.logged == noFailureMode {
		return nil, time.Time{}
	}
	for s := range numRetryStages {
		p.held[s] = dropDueCalls(p.held[s], now)
	}
	mode, interval := p.detector.failureMode(now, rules), maxRedeliverInterval
	if mode != noFailureMode {
		p.released = 0
		for p.heldCount() > 0 && p.tryStartRetry(&p.recalls, now, rules, mode, p.nextStage()) {
			receipts = p.popHeldInto(receipts, now)
		}
		interval = min(max(time.Duration(float64(time.Second)/p.retriesPerSecond(now, mode)), minRedeliverInterval), interval)
	} else if now.Sub(p.releasedAt) >= interval {
		// The batches double, so that few calls lose an attempt if the FailureMode is not over.
		p.released, p.releasedAt = min(max(1, 2*p.released), p.heldCount()), now
		for range p.released {
			receipts = p.popHeldInto(receipts, now)
		}
	}
	p.logChange(now, rules, mode)
	if p.heldCount() == 0 {
		p.held, p.heldSince = [numRetryStages][]heldCall{}, time.Time{}
	}
	return receipts, now.Add(interval)
}

// releaseAllHeld returns all held calls, for another instance or the next start.
func (p *retryPacer) releaseAllHeld(now time.Time) (receipts []storage.Receipt) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.heldCount() > 0 {
		receipts = p.popHeldInto(receipts, now)
	}
	p.held, p.heldSince = [numRetryStages][]heldCall{}, time.Time{}
	return receipts
}

func (p *retryPacer) heldCount() int {
	return len(p.held[retryStageEarly]) + len(p.held[retryStageLate]) + len(p.held[retryStageLast])
}

// popHeldInto takes the next held call. There must be one.
func (p *retryPacer) popHeldInto(receipts []storage.Receipt, now time.Time) []storage.Receipt {
	from := &p.held[p.nextStage()]
	var c heldCall
	if p.detector.retryWorks && !p.detector.outageSince.IsZero() {
		c, (*from)[0] = (*from)[0], heldCall{}
		*from = (*from)[1:]
	} else {
		last := len(*from) - 1
		c = (*from)[last]
		*from = slices.Delete(*from, last, last+1)
	}
	if c.isDue(now) {
		return receipts
	}
	return append(receipts, c.receipt)
}

func (c heldCall) isDue(now time.Time) bool { return c.due <= now.Add(redeliverMargin).Unix() }

// dropDueCalls drops the leading calls whose delay is about to expire, because the store delivers them without a recall.
func dropDueCalls(calls []heldCall, now time.Time) []heldCall {
	for len(calls) > 0 && calls[0].isDue(now) {
		calls[0], calls = heldCall{}, calls[1:]
	}
	return calls
}

// logChange reports the beginning and the end of a FailureMode that holds calls.
func (p *retryPacer) logChange(now time.Time, rules *function.RetryPolicy, mode FailureMode) {
	d := &p.detector
	if mode == noFailureMode && p.logged != noFailureMode && p.heldCount() == 0 {
		p.logged = noFailureMode
		if d.outageSince.IsZero() {
			p.log.Info("retries of asynchronous calls run at full speed again")
		} else {
			p.log.Warn("asynchronous calls still fail, so their retries run at full speed again, and they will become dead letters. Repair the function, and then use weir calls retry",
				"last_status", d.lastStatus, "waited", now.Sub(d.outageSince).Round(time.Second))
		}
	}
	if mode == noFailureMode || mode == p.logged || p.heldCount() == 0 || now.Sub(p.heldSince) < failureModeLogDelay || now.Sub(p.loggedAt) < failureModeLogInterval {
		return
	}
	p.logged, p.loggedAt = mode, now
	if mode == RateLimited {
		p.log.Warn("many asynchronous calls fail, so their retries are slowed down; waiting uses no attempt. If something behind the function has a limit, set "+contract.SettingName("weir/async-concurrency")+" or "+contract.SettingName("weir/async-rate"),
			"last_status", d.lastStatus, "retries_per_second", math.Round(10*d.rateLimitedRetriesPerSecond())/10)
	} else {
		p.log.Warn("all asynchronous calls fail, so their retries are slowed down until one succeeds; waiting uses no attempt. To wait for longer, raise "+contract.SettingName("weir/retry-max-wait"),
			"last_status", d.lastStatus, "longest_wait", maxOutageDuration(rules))
	}
}

// fillActivity fills in what the pacer knows.
func (p *retryPacer) fillActivity(now time.Time, rules *function.RetryPolicy, a *laneActivity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	a.Held, a.Delays = p.heldCount(), p.heldCount() > 0 || p.lastDue.After(now)
	a.FirstWorks, a.LateSuccessAt = p.detector.firstWorks, p.detector.lateSuccessAt.Load()
	a.PerSecond = p.started * decayWeight(now.Sub(p.startedAt), rateTimeConstant) / rateTimeConstant.Seconds()
	if mode := p.detector.failureMode(now, rules); a.Held > 0 && mode != noFailureMode {
		a.Slowed, a.LastStatus = mode, p.detector.lastStatus
		if mode == Outage {
			a.Until = p.detector.outageSince.Add(maxOutageDuration(rules))
		}
	}
}
