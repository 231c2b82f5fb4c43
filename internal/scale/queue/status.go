package queue

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// A callback is passed on before the result is stored, but its receiver expects to find the call ended. So a lookup in between
// is repeated, for at most maxEndingWait.
const (
	maxEndingWait      = 2 * time.Second
	endingPollInterval = 5 * time.Millisecond
)

// LookUpCall returns the state of a call, or ErrNotFound if there was none, or its result is not stored
// any more.
func (q *Queue) LookUpCall(ctx context.Context, id storage.ID) (storage.Call, error) {
	j := q.jobs.find(id)
	for pause, end := endingPollInterval, time.Now().Add(maxEndingWait); ; pause = min(2*pause, time.Until(end)) {
		call, err := q.presentState(ctx, id)
		if err != nil || pause <= 0 || !q.isEnding(ctx, id, &call, j) || wait.Sleep(ctx, pause) != nil {
			return call, err
		}
	}
}

// isEnding reports whether a call's callback is on its way, and its result is about to be stored. j is nil unless this instance has the call.
func (q *Queue) isEnding(ctx context.Context, id storage.ID, call *storage.Call, j *job) bool {
	if call.State.Ended() || call.Reason == reasonAwaitsSpace || call.Reason == ReasonDeadLettersFull {
		return false
	}
	if j != nil {
		return j.passesOnResult.Load()
	}
	if _, instances := q.instanceRank(); instances == 1 {
		return false
	}
	callback, _ := q.loadRecord(ctx, callbackRecordID(id))
	return callback != nil
}

func (q *Queue) presentState(ctx context.Context, id storage.ID) (storage.Call, error) {
	if j := q.jobs.find(id); j != nil {
		// A call that waits here counts as queued.
		if rec := j.record(); rec.State == storage.StateRunning {
			return q.reporters.withProgress(id, rec.Call), nil
		}
	}
	rec, err := q.findRecord(ctx, id)
	if err != nil {
		return storage.Call{}, err
	}
	if ref, _ := function.ParseRef(rec.Function, ""); rec.State == storage.StateQueued && q.queueOf(storage.LaneOf(ref)).cannotFetch.Load() {
		rec.Reason = reasonCannotFetch
	} else if !rec.State.Ended() && rec.Reason != reasonMissing && q.isMissing(ref) {
		rec.Reason = reasonNoFunction
	} else if rec.State == storage.StateRetrying && rec.Next.Before(time.Now()) {
		rec.Reason = q.Retries(ref).explainDelay(rec.Reason)
	}
	if rec.Callback != nil {
		state, err := q.callbacks.loadStatus(ctx, id, callback.WithoutSecrets(rec.Callback.URL))
		if err != nil {
			return storage.Call{}, err
		}
		state.Cut = rec.Callback.Reason
		if state.Attempts == 0 && state.State == storage.StateQueued && time.Since(rec.Ended) > q.cfg.ResultTTL {
			// A dead letter is stored for longer than the state of its callback.
			state = nil
		}
		if state != nil && state.State == storage.StateQueued && q.queueOf(storage.CallbackLane).cannotFetch.Load() {
			state.Reason = reasonCannotFetch
		}
		rec.Callback = state
	}
	return q.reporters.withProgress(id, rec.Call), nil
}

// These reasons are only shown, and never stored.
const (
	reasonCannotFetch = "it cannot be fetched from the store; weir's log says why"
	reasonNoFunction  = "its function does not exist"
	reasonMissing     = "the call is no longer in the queue: it is being canceled, or the store has lost it"
)

// CallPage is one page of GET /system/async-calls.
type CallPage struct {
	Calls []storage.Call `json:"calls"`
	// Next is the parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

// Calls returns up to n calls of a function that have not ended, oldest first and without results. after is
// 0, or Next of the previous page. A page of large calls ends early.
func (q *Queue) Calls(ctx context.Context, ref function.Ref, after uint64, n int) (CallPage, error) {
	page := CallPage{Calls: []storage.Call{}}
	var size pageSize
	for read := 0; ; read++ {
		it, err := q.store.OldestItem(ctx, storage.LaneOf(ref), after)
		switch {
		case errors.Is(err, storage.ErrNotFound):
			return page, nil
		case err != nil:
			return CallPage{}, err
		case read == n, size.isFull():
			page.Next = after
			return page, nil
		}
		after = it.Seq
		size.read += len(it.Data)
		m, err := storage.DecodeItem(it)
		if err != nil {
			continue // it will become a dead letter, or is for a newer instance
		}
		switch call, err := q.presentState(ctx, storage.ID{Nonce: m.Nonce, Seq: it.Seq}); {
		case err == nil && !call.State.Ended():
			call.Result = nil
			size.kept += len(call.Reason)
			page.Calls = append(page.Calls, call)
		case err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrNewerFormat):
			return CallPage{}, err
		}
	}
}
