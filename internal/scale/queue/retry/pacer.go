package retry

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

// Stage says how many of its attempts a call has used. Calls of an earlier stage go first.
type Stage int

const (
	stageEarly Stage = iota // up to half
	stageLate
	stageLast // one attempt is left, which cannot be repeated, and so must not probe an Outage
	numStages
)

// StageOf returns the stage of a call that has had so many attempts. canBeSpared means that it may repeat its last one.
func StageOf(rules *function.RetryPolicy, attempts int, canBeSpared bool) Stage {
	switch {
	case attempts <= rules.Attempts/2:
		return stageEarly
	case attempts < rules.Attempts-1 || canBeSpared:
		return stageLate
	}
	return stageLast
}

// Pacer slows down the retries of one function while it has a FailureMode. While RateLimited, retries start a little
// faster than calls succeed. In an Outage, occasional retries probe whether the function has recovered. First attempts
// are never delayed.
//
// All other retries are held: they go back to the store with a long delay, without using up an attempt. When a retry may
// start, ReleaseHeld returns it for Store.RedeliverNow. A held call thus needs little memory, and is still delivered again
// if this instance dies.
type Pacer struct {
	log *slog.Logger

	mu       sync.Mutex
	detector failureDetector
	// held has the held calls by stage. The newest is normally recalled first, so that a polling call gets the several
	// attempts that it needs. In an Outage after a retry has succeeded, the oldest goes first. Otherwise the same calls
	// would spend their attempts as probes each time that a quota runs out.
	held      [numStages][]heldCall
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

// NewPacer returns the Pacer of one function. It logs when a FailureMode begins and ends.
func NewPacer(log *slog.Logger) *Pacer { return &Pacer{log: log} }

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

// Attempt is the result of one attempt of a call.
type Attempt struct {
	// Earlier is the number of the call's previous attempts.
	Earlier int
	Status  int
	Header  http.Header
	// IsRetried is true for a failure that is retried if the call has attempts left.
	IsRetried bool
	Took      time.Duration
}

// RecordAttempt records the result of an attempt. It returns when the current Outage began, or zero.
func (p *Pacer) RecordAttempt(now time.Time, rules *function.RetryPolicy, a Attempt) (outageSince time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case a.Status == http.StatusServiceUnavailable && a.Header.Get("Retry-After") != "":
		p.detector.recordPoll(now, a.Earlier, a.Took)
	case a.IsRetried:
		p.detector.recordFailure(now, rules, a.Earlier, a.Status, a.Took)
	case a.Status/100 == 2:
		p.detector.recordSuccess(now, rules, a.Earlier, a.Took)
	}
	if p.detector.mayBePolling() {
		return time.Time{}
	}
	return p.detector.outageSince
}

// RecordPeerSuccesses takes the fields of the same names from the Activity of another instance.
func (p *Pacer) RecordPeerSuccesses(firstWorks bool, lateSuccessAt int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.detector.firstWorks = p.detector.firstWorks || firstWorks
	p.detector.lateSuccessAt = max(p.detector.lateSuccessAt, lateSuccessAt)
}

// ForgetHeld is called while the function has no calls. The held ones have been canceled, or have run elsewhere.
func (p *Pacer) ForgetHeld() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.logged != NoFailureMode {
		p.log.Info("no asynchronous call waits for a retry any more")
	}
	p.held, p.heldSince, p.logged = [numStages][]heldCall{}, time.Time{}, NoFailureMode
	p.detector.lateSuccesses = 0
}

// AdoptReportedOutage takes over an Outage that another instance, or this one before a restart, has seen.
func (p *Pacer) AdoptReportedOutage(since time.Time, status int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.detector.adoptReportedOutage(since, status)
}

// AdoptPolledOutage takes PolledSince from the Activity of another instance. This one may have got too few first attempts to
// notice the Outage, and would let the calls die whose last attempt it gets.
func (p *Pacer) AdoptPolledOutage(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d := &p.detector; d.outageSince.IsZero() && since.After(d.goodStart) {
		d.outageSince = since
		d.polled = true
		d.lastStatus = http.StatusServiceUnavailable
	}
}

// retriesPerSecond returns how many retries may start in a second. In a long Outage with few held calls, probes become
// rarer, so that they do not use up the attempts of these calls.
func (p *Pacer) retriesPerSecond(now time.Time, mode FailureMode) float64 {
	if mode == RateLimited {
		return p.detector.rateLimitedRetriesPerSecond()
	}
	age := now.Sub(p.detector.outageSince)
	return 1 / max(outageProbeInterval, age/time.Duration(1+len(p.held[p.nextStage()]))).Seconds()
}

// tryStartRetry reports whether a retry in stage s may start now. If so, it takes the retry's tokens from a.
func (p *Pacer) tryStartRetry(a *tokenBucket, now time.Time, rules *function.RetryPolicy, mode FailureMode, s Stage) bool {
	cost := 1.0
	if mode == RateLimited {
		cost = p.detector.recoverableRatio(now, rules, s) // otherwise calls with bad input would use up the tokens
	}
	isTurn := s <= p.nextStage()
	// If no retry has ever succeeded, the apparent Outage may be a function that uses retries for polling. A call may then
	// go on into the late stage to find out. Otherwise earlier stages go first, so that each call has attempts left for a
	// rate limit after the Outage.
	if mode == Outage {
		isTurn = s != stageLast && (isTurn || !p.detector.retryWorks)
	}
	return isTurn && a.take(now, p.retriesPerSecond(now, mode), cost)
}

// nextStage returns the earliest stage that has held calls, or stageLast.
func (p *Pacer) nextStage() (s Stage) {
	for s < stageLast && len(p.held[s]) == 0 {
		s++
	}
	return s
}

// AdmitOrDelay returns 0 if a retry in stage s may start. Otherwise it returns the delay with
// which the call is held. That grows with the FailureMode's age, and ends in time for an attempt before the call's expiry.
func (p *Pacer) AdmitOrDelay(now time.Time, rules *function.RetryPolicy, s Stage, expiry time.Time) (delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if mode := p.detector.failureMode(now, rules); mode != NoFailureMode && !p.tryStartRetry(&p.starts, now, rules, mode, s) {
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

// RecordDelayed notes that the store delivers a call again at due.
func (p *Pacer) RecordDelayed(due time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if due.After(p.lastDue) {
		p.lastDue = due
	}
}

// Hold adds a call that the store has taken back until due.
func (p *Pacer) Hold(now time.Time, receipt storage.Receipt, due time.Time, s Stage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.heldSince.IsZero() {
		p.heldSince = now
	}
	p.held[s] = append(p.held[s], heldCall{receipt, due.Unix()})
}

// ReleaseHeld returns the held calls whose turn it is, and when to ask again, which is zero if there is nothing to wait for.
func (p *Pacer) ReleaseHeld(now time.Time, rules *function.RetryPolicy) (receipts []storage.Receipt, again time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.heldSince.IsZero() && p.logged == NoFailureMode {
		return nil, time.Time{}
	}
	for s := range numStages {
		p.held[s] = dropDueCalls(p.held[s], now)
	}
	mode, interval := p.detector.failureMode(now, rules), maxRedeliverInterval
	if mode != NoFailureMode {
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
		p.held, p.heldSince = [numStages][]heldCall{}, time.Time{}
	}
	return receipts, now.Add(interval)
}

// ReleaseAllHeld returns all held calls, for another instance or the next start.
func (p *Pacer) ReleaseAllHeld(now time.Time) (receipts []storage.Receipt) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.heldCount() > 0 {
		receipts = p.popHeldInto(receipts, now)
	}
	p.held, p.heldSince = [numStages][]heldCall{}, time.Time{}
	return receipts
}

func (p *Pacer) heldCount() int {
	return len(p.held[stageEarly]) + len(p.held[stageLate]) + len(p.held[stageLast])
}

// popHeldInto takes the next held call. There must be one.
func (p *Pacer) popHeldInto(receipts []storage.Receipt, now time.Time) []storage.Receipt {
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
func (p *Pacer) logChange(now time.Time, rules *function.RetryPolicy, mode FailureMode) {
	d := &p.detector
	if mode == NoFailureMode && p.logged != NoFailureMode && p.heldCount() == 0 {
		p.logged = NoFailureMode
		if d.outageSince.IsZero() {
			p.log.Info("retries of asynchronous calls run at full speed again")
		} else {
			p.log.Warn("asynchronous calls still fail, so their retries run at full speed again, and they will become dead letters. Repair the function, and then use weir calls retry",
				"last_status", d.lastStatus, "waited", now.Sub(d.outageSince).Round(time.Second))
		}
	}
	if mode == NoFailureMode || mode == p.logged || p.heldCount() == 0 || now.Sub(p.heldSince) < failureModeLogDelay || now.Sub(p.loggedAt) < failureModeLogInterval {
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

// SharedFailure returns why a failure is not the call's own, if it is not. asked is its Retry-After, and failing counts the
// calls that may be in the same position.
func (p *Pacer) SharedFailure(now time.Time, rules *function.RetryPolicy, asked time.Duration, failing int) FailureMode {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch d := &p.detector; {
	case now.Sub(d.outageSince) < maxOutageDuration(rules) && (failing >= minConsecutiveResults || !d.mayBePolling()):
		d.polled, d.firstWorks = false, true // polls would have ended by now, so the retries are slowed from here on
		return Outage
	case now.Sub(time.UnixMilli(d.lateSuccessAt)) < 2*max(asked, rules.MaxWait) && failing+d.lateSuccesses >= minConsecutiveResults:
		return RateLimited
	}
	return NoFailureMode
}

// Activity is what a Pacer knows, for the status and for other instances.
type Activity struct {
	// Held counts the held calls. Delays is true if there are any, or if a call of RecordDelayed is not due yet.
	Held   int
	Delays bool
	// PerSecond is how many retries have started in a second, on average over the last few.
	PerSecond float64
	// Slowed says why calls are held, if any are. LastStatus is then that of the last failure, and Until is when the
	// Pacer stops waiting for the end of an Outage.
	Slowed     FailureMode
	LastStatus int
	Until      time.Time
	// FirstWorks means that a first attempt has succeeded.
	FirstWorks bool
	// LateSuccessAt is when a call has last succeeded after half of its attempts or in an Outage, in Unix milliseconds.
	LateSuccessAt int64
	// PolledSince is the beginning of an Outage that may only be calls that poll, or zero.
	PolledSince time.Time
}

// Activity returns what the Pacer knows.
func (p *Pacer) Activity(now time.Time, rules *function.RetryPolicy) Activity {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := Activity{
		Held:          p.heldCount(),
		Delays:        p.heldCount() > 0 || p.lastDue.After(now),
		PerSecond:     p.started * decayWeight(now.Sub(p.startedAt), rateTimeConstant) / rateTimeConstant.Seconds(),
		FirstWorks:    p.detector.firstWorks,
		LateSuccessAt: p.detector.lateSuccessAt,
	}
	if p.detector.polled {
		a.PolledSince = p.detector.outageSince
	}
	if mode := p.detector.failureMode(now, rules); a.Held > 0 && mode != NoFailureMode {
		a.Slowed, a.LastStatus = mode, p.detector.lastStatus
		if mode == Outage {
			a.Until = p.detector.outageSince.Add(maxOutageDuration(rules))
		}
	}
	return a
}
