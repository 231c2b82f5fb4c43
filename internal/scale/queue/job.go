package queue

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/concurrency"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// saveRunningStateDelay is how long a call runs before its record says so. Other instances show a shorter call as
// queued.
const saveRunningStateDelay = time.Second

// job is a call or callback that the store has delivered to this instance, until it is acknowledged
// or requeued.
type job struct {
	q           *Queue
	queue       *functionQueue
	lane        storage.Lane
	id          storage.ID
	m           *storage.Message
	deliveredAt time.Time
	receiver    *callback.Receiver // of a callback
	memory      jobMemory
	// waited is true if the call could not start immediately. It is set before it starts.
	waited bool
	// launched is when the gateway got the call, or the callback was sent.
	launched time.Time
	// These are the results of the current delivery, set before the worker gets the job back. refused is only
	// true for the first refusal. delay is the wait after it.
	began, refused bool
	readRecord     bool
	paced          bool // the pacer has not admitted it
	took, delay    time.Duration
	// outcome is set before the worker gets the job back, if it is to be stored in a batch.
	outcome *jobDecision
	// passesOnResult is true from when the receiver may have the callback.
	passesOnResult atomic.Bool
	// done is closed when this instance has finished with the call.
	done chan struct{}

	// saveToken has one element while nobody writes the record of a running call. Taking the element prevents
	// further writes.
	saveToken     chan struct{}
	savingStopped bool
	// extending has one element while the lease is being extended.
	extending chan struct{}

	mu        sync.Mutex
	delivery  storage.Delivery
	cancelled bool
	// hasSlot is true while the call has a slot in a pod. withdrawn is set if it was taken back from
	// the gateway before it had one.
	hasSlot, withdrawn bool
	saveTimer          *time.Timer          // calls saveRunningState
	attempt            *concurrency.Attempt // from when it has got a slot
	// hasEnded is true if the record says that the call has ended. Then the record must not change.
	hasEnded bool
	cancel   context.CancelCauseFunc // cancels the delivery to a pod
	timer    *time.Timer             // calls cancelOnTimeout
	rec      *storage.Record         // immutable; it is only replaced
}

func (j *job) currentDelivery() storage.Delivery {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.delivery
}

// extendLease does nothing once the job is done: the new lease would replace the delay of a call that was handed back.
func (j *job) extendLease() error {
	j.extending <- struct{}{}
	defer func() { <-j.extending }()
	select {
	case <-j.done:
		return nil
	default:
		return j.currentDelivery().Extend()
	}
}

// awaitExtension returns when no extendLease is under way.
func (j *job) awaitExtension() {
	j.extending <- struct{}{}
	<-j.extending
}

func (j *job) record() *storage.Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.rec
}

func (j *job) setRecord(r *storage.Record) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.rec = r
}

func (j *job) isCancelled() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.cancelled
}

// cancelCall cancels the call and its request to a pod.
func (j *job) cancelCall() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.cancelled = true
	if j.cancel != nil {
		j.cancel(nil)
	}
}

// setHasSlot is called when the call has got a slot in a pod, or waits for one again.
func (j *job) setHasSlot(hasSlot bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if hasSlot == j.hasSlot {
		return
	}
	rec := *j.rec
	if hasSlot {
		j.queue.inSlot.Add(1)
		rec.State, rec.Started = storage.StateRunning, time.Now()
		j.queue.starts.countStart(rec.Started)
		j.attempt = j.queue.concurrency.Begin(rec.Started, rec.Code == http.StatusGatewayTimeout)
		j.saveTimer = time.AfterFunc(saveRunningStateDelay, j.saveRunningState)
		j.timer.Reset(j.q.cfg.MaxRun)
	} else {
		j.leaveSlot()
		rec.State, rec.Started = rec.WaitingState(), time.Time{}
		j.saveTimer.Stop()
		j.timer.Reset(time.Until(j.expiry()))
	}
	j.rec = &rec
	j.updateWaitingCount(hasSlot) // after countStart, or the worker could spend the same token of the rate twice
}

// leaveSlot stops counting the call as running. The caller holds mu.
func (j *job) leaveSlot() {
	j.queue.inSlot.Add(-1)
	j.queue.concurrency.End(j.attempt, time.Now())
}

// cancelOnTimeout is called when the call has run for MaxRun, or has expired while it waited for a slot.
func (j *job) cancelOnTimeout() {
	j.mu.Lock()
	defer j.mu.Unlock()
	// The timer may have fired for the expiry just before the call got its slot.
	if j.cancel != nil && (!j.hasSlot || time.Since(j.rec.Started) >= j.q.cfg.MaxRun) {
		j.withdrawn = !j.hasSlot
		j.cancel(context.DeadlineExceeded)
	}
}

// updateWaitingCount updates the number of calls that wait in the gateway. The caller holds mu.
func (j *job) updateWaitingCount(hasSlot bool) {
	j.hasSlot = hasSlot
	if !hasSlot {
		j.queue.waiting.Add(1)
		return
	}
	j.queue.waiting.Add(-1)
	signal(j.queue.changed) // the allowance may permit another call
}

// stopCountingAsWaiting is called when the gateway has finished with the call.
func (j *job) stopCountingAsWaiting() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.hasSlot {
		j.updateWaitingCount(true)
	}
}

// withdrawFromGateway takes a call back from the gateway if it has no slot.
func (j *job) withdrawFromGateway() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.hasSlot && j.cancel != nil {
		j.withdrawn = true
		j.cancel(nil) // before setHasSlot returns, so that the gateway sends nothing
	}
}

// abortAsAlreadyEnded stops a call that has already ended, here or in another instance. The store may deliver such a call
// again after a crash.
func (j *job) abortAsAlreadyEnded() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.hasEnded = true
	if j.cancel != nil {
		j.cancel(nil)
	}
}

func (j *job) isAlreadyEnded() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.hasEnded
}

// expiry returns until when the call may wait for a handler.
func (j *job) expiry() time.Time {
	if j.isCallback() {
		return j.q.callbacks.expiry(j.m)
	}
	return j.waitingSince().Add(j.q.cfg.MaxAge)
}

// hasExpired reports whether expiry has come. The worker asks for every prefetched call at every turn, so young calls take a shortcut.
func (j *job) hasExpired(now time.Time) bool {
	if !j.isCallback() && now.Before(j.m.Accepted.Add(j.q.cfg.MaxAge)) {
		return false
	}
	return !now.Before(j.expiry())
}

func (j *job) isCallback() bool { return j.m.ResultOf != (storage.ID{}) }

// recordID returns the ID of the record of the call or callback.
func (j *job) recordID() storage.ID {
	if j.isCallback() {
		return callbackRecordID(j.m.ResultOf)
	}
	return j.id
}

// deliver sends the call to a pod, unless it has ended or expired.
func (j *job) deliver(e *fleet.Entry) jobDecision {
	r, ok := j.loadRecordBeforeRun()
	pacer, rules, earlier := j.queue.pacer, &e.Function().Spec.Retry, j.record().Attempts
	if since := j.record().OutageSince; !since.IsZero() {
		pacer.AdoptReportedOutage(since, j.record().Code)
	}
	if !ok {
		return r
	}
	if r, refused := j.refuseUnchecked(&e.Function().Spec.Access); refused {
		return r
	}
	if later, mustWait := j.awaitHeldSlot(e); mustWait {
		return later
	}
	if earlier > 0 {
		stage := stageOf(j.record(), rules)
		if delay := pacer.AdmitOrDelay(time.Now(), rules, stage, j.expiry()); delay > 0 {
			j.paced = true
			return jobDecision{action: actionHoldForPacer, delay: delay, stage: stage}
		}
	}
	ctx, cancel := context.WithCancelCause(j.q.runCtx)
	defer cancel(nil)
	j.mu.Lock()
	j.cancel = cancel
	j.timer = time.AfterFunc(time.Until(j.expiry()), j.cancelOnTimeout)
	defer j.timer.Stop()
	rec := *j.rec
	rec.State, rec.Started, rec.Next, rec.Reason = rec.WaitingState(), time.Time{}, time.Time{}, ""
	rec.MaxAttempts, rec.OutageSince = max(1, rules.Attempts), time.Time{}
	j.rec = &rec
	cancelled := j.cancelled
	j.mu.Unlock()
	if cancelled {
		return j.cancelledDecision()
	}
	req, err := j.request(context.WithValue(ctx, jobMemoryKey{}, &j.memory), &rec)
	if err != nil {
		return j.undecodableDecision(err)
	}
	token := j.q.reporters.begin(j, req.Header)
	a := j.send(e, req, &rec)
	j.q.reporters.end(token)
	j.mu.Lock()
	if j.hasSlot {
		j.leaveSlot()
	}
	j.cancel = nil
	j.took, j.began = time.Since(j.rec.Started), a.Began
	if j.saveTimer != nil {
		j.saveTimer.Stop()
	}
	cancelled = j.cancelled
	withdrawn := j.withdrawn
	j.mu.Unlock()
	if (withdrawn || a.Requeue) && !cancelled && !a.Began {
		return jobDecision{action: actionRequeue}
	}
	if wasCut := a.Reason != "" || a.timedOut(); !wasCut {
		j.memory.responded(int64(cap(a.Body)))
	} else if j.memory.hasWaited && !cancelled {
		j.q.cfg.Log.Warn("a response has broken off after it had waited for weir's own memory, so its call runs again without using an attempt", "call_id", loggedCallID(rec.CallID))
		return jobDecision{action: actionRetryLater, rec: &rec, delay: loadRetryWait}
	}
	name := j.q.metrics.ensureSeries(j.m.Function)
	j.q.metrics.deliveries.WithLabelValues(name).Inc()
	if a.Refused {
		j.q.metrics.refused.WithLabelValues(name).Inc()
	}
	r = j.decide(e, a, context.Cause(ctx), cancelled)
	if r.response != nil { // it was an attempt
		if earlier > 0 {
			j.q.metrics.retries.WithLabelValues(name).Inc()
		}
		if j.adjustConcurrency(e, r.response) {
			return r // weir has caused this timeout, so it is no sign of an outage
		}
		attempt := retry.Attempt{Earlier: earlier, Status: r.response.Status, Header: r.response.Header, IsRetried: isRetried(rules, r.response), Took: j.took}
		if since := pacer.RecordAttempt(time.Now(), rules, attempt); r.action == actionRetryLater {
			r.rec.OutageSince = since
		}
	}
	j.refused = !a.Began && r.action == actionRetryLater && j.q.runCtx.Err() == nil && r.rec.Refusals == 1
	j.delay = r.delay
	return r
}

// adjustConcurrency reports an attempt to the concurrency.Controller, and to the OOM limit of its pod.
func (j *job) adjustConcurrency(e *fleet.Entry, a *Response) (timedOutInCrowd bool) {
	switch {
	case j.attempt == nil:
	case a.Reason == "" && a.Status < http.StatusInternalServerError && a.Status != http.StatusTooManyRequests: // also a 404 is work done
		j.queue.concurrency.Succeeded(j.attempt)
		j.q.countForOOMLimit(e, a.Pod)
	case a.timedOut() && e.Function().Spec.AsyncConcurrency == 0:
		return j.queue.concurrency.TimedOut(j.attempt)
	}
	return false
}

// decideWithoutRun decides what happens to a call that must not run here.
func (j *job) decideWithoutRun() jobDecision {
	if r, ok := j.loadRecordBeforeRun(); !ok {
		return r
	}
	return jobDecision{action: actionRequeue}
}

// loadRecordBeforeRun reads the record of the call if there may be one. ok is false if the call must not run now.
func (j *job) loadRecordBeforeRun() (r jobDecision, ok bool) {
	_, instances := j.q.instanceRank()
	redelivered := j.currentDelivery().DeliveryCount() > 1
	// Another instance may have canceled the call while it waited here.
	if redelivered || j.waited && instances > 1 || j.isCallback() {
		j.readRecord = true
		rec, err := j.q.loadRecord(j.q.runCtx, j.recordID())
		switch {
		case errors.Is(err, storage.ErrNewerFormat):
			return j.leaveToNewerInstance(err), false
		case err != nil:
			// Without the record it is not known whether the call has ended.
			return jobDecision{action: actionRequeue, delay: loadRetryWait}, false
		case rec != nil:
			if rec.ID == "" { // the record of a callback in format 1
				known := j.record()
				rec.ID, rec.CallID, rec.Function, rec.Accepted = known.ID, known.CallID, known.Function, known.Accepted
			}
			j.setRecord(rec)
		}
	}
	rec, now := j.record(), time.Now()
	switch {
	case rec.State.Ended():
		return jobDecision{action: actionAck}, false
	case j.isCancelled():
		return j.cancelledDecision(), false
	case rec.Parked != nil:
		return parkedDecision(rec), false
	case j.hasExpired(now):
		return j.expiredDecision(), false
	case rec.State == storage.StateRunning && j.currentDelivery().WasLeased() && j.q.claims.isWarmingUp(j.deliveredAt):
		return j.leaveToOwner(), false
	case rec.Next.After(now):
		// The instance that delayed the call was killed before the store knew the delay.
		return jobDecision{action: actionRequeue, delay: rec.Next.Sub(now)}, false
	}
	return r, true
}

// loadRetryWait is the delay of a call whose record cannot be read.
const loadRetryWait = time.Second

// bodyLimit returns how much of the body of the response is needed. Bodies of weir's own responses
// become reasons.
func (j *job) bodyLimit() int64 {
	return max(j.q.cfg.ResultSize, j.q.callbacks.bodyLimit(j.m), storage.MaxReasonLength)
}

// request returns the request for a pod.
func (j *job) request(ctx context.Context, rec *storage.Record) (*http.Request, error) {
	m := j.m
	r, err := http.NewRequestWithContext(ctx, m.Method, "http://"+m.Function.String()+"/", nil)
	if err != nil {
		return nil, err
	}
	r.RequestURI, r.Host = m.Path, m.Host
	r.Header = m.Header.Clone()
	if r.Header == nil {
		r.Header = http.Header{}
	}
	prepareDatasetHeader(r.Header)
	storage.RemoveCaller(r.Header)
	// The client that could decode the response does not get it. A receiver elsewhere gets its Content-Encoding, and may need the smaller size.
	if m.Callback == "" || j.q.callbacks.client.ReceiverOf(m.Callback).Own {
		delete(r.Header, "Accept-Encoding")
	}
	r.Header[contract.HeaderCallID] = []string{rec.CallID}
	r.Header[contract.HeaderStartTime] = []string{strconv.FormatInt(m.Accepted.UnixNano(), 10)}
	r.Header[storage.HeaderRetry] = []string{strconv.Itoa(rec.Attempts)}
	r.Body, r.ContentLength = http.NoBody, int64(len(m.Body))
	if len(m.Body) > 0 {
		r.Body = io.NopCloser(bytes.NewReader(m.Body))
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil }
	}
	return r, nil
}

// saveRunningState writes the record of a call that runs for a while, so that other instances know. It
// also notices that another one has canceled the call.
func (j *job) saveRunningState() {
	select {
	case <-j.saveToken:
		defer func() { j.saveToken <- struct{}{} }()
	default:
		return // the call has ended
	}
	ctx, cancel := context.WithTimeout(j.q.runCtx, storeTimeout)
	defer cancel()
	if err := j.saveProgress(ctx); err != nil {
		j.q.cfg.Log.Debug("the state of a running call was not stored", "call_id", loggedCallID(j.record().CallID), "error", err)
	}
}

// stopSavingRunningState returns when the record of the running call cannot be written any more.
func (j *job) stopSavingRunningState() {
	if !j.savingStopped {
		<-j.saveToken
	}
}

// tryStopSavingRunningState is like stopSavingRunningState, but returns false instead of waiting.
func (j *job) tryStopSavingRunningState() (stopped bool) {
	select {
	case <-j.saveToken:
		j.savingStopped = true
	default:
	}
	return j.savingStopped
}

// newJob creates a job for a delivery. It returns nil if there is one already, which then uses the
// new delivery. If the item cannot be read, unreadable is the reason.
func (f *functionQueue) newJob(d storage.Delivery) (j *job, unreadable error) {
	q, it := f.q, d.Item()
	j = &job{q: q, queue: f, lane: it.Lane, deliveredAt: time.Now(), delivery: d, done: make(chan struct{}), extending: make(chan struct{}, 1), saveToken: make(chan struct{}, 1)}
	j.saveToken <- struct{}{}
	m, unreadable := storage.DecodeItem(it)
	if unreadable != nil {
		j.m = &storage.Message{Accepted: it.Stored}
		j.m.Function, _ = storage.RefOf(it.Lane)
		j.id = storage.ID{Nonce: storage.HashToNonce(it.Data), Seq: it.Seq}
		j.rec = storage.NewRecord(j.id, j.m)
		if it.Lane == storage.CallbackLane {
			j.rec.Function = ""
		}
	} else {
		j.m, j.id = m, storage.ID{Nonce: m.Nonce, Seq: it.Seq}
		j.rec = storage.NewRecord(j.id, m)
		if j.isCallback() {
			j.receiver = q.callbacks.client.ReceiverOf(m.Path)
		}
	}
	if !q.jobs.add(j) {
		return nil, nil
	}
	j.memory.reserve(f.memory, len(it.Data), j.m.Callback != "")
	return j, unreadable
}

// release ends the work of this instance on the call.
func (j *job) release() {
	j.q.jobs.remove(j)
	j.memory.release()
	select {
	case <-j.done:
	default:
		close(j.done)
	}
}
