package queue

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Waits between attempts to write to a store that does not respond. The outcome of a call must be
// stored before the call is removed.
const (
	minStoreRetryDelay = 100 * time.Millisecond
	maxStoreRetryDelay = 5 * time.Second
	// storeTimeout limits one call of the store.
	storeTimeout = 10 * time.Second
)

// storeOutcome stores the outcome of a decision. It gives up only if the Queue has ended. Then the store delivers the
// call again. later is the time of the next delivery, if the call was delayed.
func (j *job) storeOutcome(r jobDecision) (later time.Time) {
	defer j.release()
	j.stopSavingRunningState()
	if j.isAlreadyEnded() {
		r = jobDecision{action: actionAck}
	}
	switch r.action {
	case actionAck:
		j.ack()
	case actionRequeue:
		return j.redeliverAfter(r.delay)
	case actionHoldForPacer:
		if due := j.redeliverAfter(r.delay); !due.IsZero() {
			j.queue.pacer.Hold(time.Now(), j.currentDelivery().Receipt(), due, r.stage)
		}
	case actionRetryLater:
		if a := r.response; a != nil && a.Reason == "" && j.m.IsOfDataset() {
			r.rec.LastResponse = storage.TruncateReason(string(a.Body[:min(len(a.Body), storage.MaxReasonLength)]))
		}
		return j.retryLater(r.rec, r.delay)
	case actionComplete, actionDeadLetter:
		_ = j.memory.forResult.WaitToWrite(j.q.runCtx, int64(j.sizeToStore(r))) // at a stop, the write is tried anyway
		return j.complete(r)
	}
	return time.Time{}
}

// sizeToStore returns the size of the bodies that complete writes.
func (j *job) sizeToStore(r jobDecision) (size int) {
	if r.response != nil {
		size = len(r.response.Body)
	}
	if r.action == actionDeadLetter {
		size += len(j.m.Body)
	}
	return size
}

// retryLater stores the record of a call that has not ended, and hands the call back.
func (j *job) retryLater(rec *storage.Record, delay time.Duration) (later time.Time) {
	j.setRecord(rec)
	if saved := j.retryStoreWrite("record", j.saveProgress); j.isAlreadyEnded() {
		j.ack()
	} else if saved {
		return j.redeliverAfter(delay)
	}
	return time.Time{}
}

// complete stores the outcome of a call. The record is written last, because it says that the rest is
// complete.
func (j *job) complete(r jobDecision) (later time.Time) {
	if j.isCallback() {
		return j.completeCallback(r.rec)
	}
	wasParked := j.record().Parked != nil // then it has its result, and its callback is on the way
	if !wasParked {
		r.rec.Result = j.q.resultToStore(r.response)
	}
	hasCallback := !wasParked && r.rec.Reason != reasonCancelled && j.m.Callback != "" && !r.rec.Undecodable
	if hasCallback {
		r = j.withCallbackThatFits(r)
		r.rec.Callback = &storage.CallbackStatus{URL: callback.WithoutSecrets(j.m.Callback), State: storage.StateQueued}
	}
	stored, full := true, false
	if r.action == actionDeadLetter {
		stored, full = j.addDeadLetter(r.rec)
	}
	switch {
	case !stored && !full:
		return time.Time{}
	case hasCallback && !j.passOnResult(r):
		if j.isCancelled() {
			return j.complete(j.cancelledDecision())
		}
		return j.redeliverAfter(0)
	case full:
		return j.park(r.rec)
	}
	if j.saveResult(r.rec) && j.ack() {
		j.q.metrics.countEndedCall(j.m.Function, &r.rec.Call)
		if r.action == actionDeadLetter {
			j.q.cfg.Log.Warn("asynchronous call given up", "function", r.rec.Function, "call_id", loggedCallID(r.rec.CallID), "item", j.id.Seq, "reason", r.rec.Reason, "attempts", r.rec.Attempts, "code", r.rec.Code)
		}
	}
	return time.Time{}
}

// resultToStore returns what is stored of a response. It has the whole body, or none.
func (q *Queue) resultToStore(a *Response) *storage.Result {
	if a == nil || a.Status == 0 {
		return nil
	}
	r := &storage.Result{
		ContentType:     storage.TruncateReason(a.Header.Get("Content-Type")),
		ContentEncoding: storage.TruncateReason(strings.Join(a.Header.Values("Content-Encoding"), ", ")),
		Size:            a.bodySize(),
	}
	if r.Size <= q.cfg.ResultSize {
		r.Body = a.Body
	}
	return r
}

// saveResult stores the last record of a call, with the body of the response if the store takes that.
func (j *job) saveResult(rec *storage.Record) (saved bool) {
	j.setRecord(rec)
	return j.retryStoreWrite("record", func(ctx context.Context) error {
		kept := *rec
		data := kept.Encode()
		hasBody := kept.Result != nil && len(kept.Result.Body) > 0
		if len(data) > j.q.cfg.Store.MaxItemSize() && hasBody {
			kept.Result = kept.Result.RefusedByStore()
			data = kept.Encode()
		}
		err := j.q.cfg.Store.Save(ctx, j.recordID(), data, j.q.cfg.ResultTTL)
		if errors.Is(err, storage.ErrTooLarge) && hasBody { // the stream has a limit of its own
			kept.Result = kept.Result.RefusedByStore()
			err = j.q.cfg.Store.Save(ctx, j.recordID(), kept.Encode(), j.q.cfg.ResultTTL)
		}
		return err
	})
}

func (j *job) ack() (acked bool) {
	return j.retryStoreWrite("acknowledgement", func(ctx context.Context) error { return j.currentDelivery().Ack(ctx) })
}

// redeliverAfter makes the store deliver the call again after delay. The job ends first, because the next delivery may
// start immediately. If the store does not respond, it gives up before the lease ends: a late Retry would
// affect the next delivery.
func (j *job) redeliverAfter(delay time.Duration) (later time.Time) {
	j.release()
	j.awaitExtension()
	ctx, cancel := context.WithTimeout(j.q.writeCtx, j.q.cfg.Store.LeaseDuration()/2)
	defer cancel()
	at := time.Now().Add(delay)
	if j.retryStoreWriteUntil(ctx, "handing back", func(ctx context.Context) error { return j.currentDelivery().Retry(ctx, delay) }) {
		return at
	}
	return time.Time{}
}

// saveProgress stores the record of a call that has not ended. If another instance has canceled or finished
// the call meanwhile, its result stays, and the job is abandoned. A record in a newer format stays too.
func (j *job) saveProgress(ctx context.Context) error {
	newer := false
	err := j.q.cfg.Store.SaveUnlessEnded(ctx, j.recordID(), j.record().Encode(), j.q.pendingRecordTTL(), func(stored []byte) bool {
		rec, err := storage.DecodeRecord(stored)
		newer = errors.Is(err, storage.ErrNewerFormat)
		return newer || err == nil && rec.State.Ended()
	})
	if !errors.Is(err, storage.ErrEnded) {
		return err
	}
	if !newer {
		j.abortAsAlreadyEnded()
	}
	return nil
}

// retryStoreWrite repeats a call of the store until it succeeds or the Queue has ended. The lease is
// extended meanwhile.
func (j *job) retryStoreWrite(what string, do func(context.Context) error) (succeeded bool) {
	return j.retryStoreWriteUntil(j.q.writeCtx, what, do)
}

func (j *job) retryStoreWriteUntil(limit context.Context, what string, do func(context.Context) error) (succeeded bool) {
	for pause := minStoreRetryDelay; ; pause = min(2*pause, maxStoreRetryDelay) {
		ctx, cancel := context.WithTimeout(limit, storeTimeout)
		err := do(ctx)
		cancel()
		if err == nil || errors.Is(err, storage.ErrNotFound) {
			return true
		}
		if limit.Err() != nil {
			j.q.cfg.Log.Warn("the outcome of an asynchronous call was not stored, so it will run again", "call_id", loggedCallID(j.record().CallID), "what", what, "error", err)
			return false
		}
		if pause == minStoreRetryDelay {
			j.q.cfg.Log.Warn("the outcome of an asynchronous call is not stored yet; trying again", "call_id", loggedCallID(j.record().CallID), "what", what, "error", err)
		}
		_ = wait.Sleep(limit, pause)
	}
}
