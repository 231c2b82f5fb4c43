package queue

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
)

// LookUpCall returns the state of a call, or ErrNotFound if there was none, or its result is not stored
// any more.
func (q *Queue) LookUpCall(ctx context.Context, id ID) (Call, error) {
	if j := q.findJob(id); j != nil {
		// A call that waits here counts as queued.
		if rec := j.record(); rec.State == StateRunning {
			return rec.Call, nil
		}
	}
	rec, err := q.findRecord(ctx, id)
	if err != nil {
		return Call{}, err
	}
	if ref, _ := function.ParseRef(rec.Function, ""); rec.State == StateQueued && q.cannotFetch(LaneOf(ref)) {
		rec.Reason = reasonCannotFetch
	} else if rec.State == StateRetrying && rec.Next.Before(time.Now()) {
		rec.Reason = q.Retries(ref).explainDelay(rec.Reason)
	}
	if rec.Callback != nil {
		state, err := q.callbacks.loadStatus(ctx, id, withoutSecrets(rec.Callback.URL))
		if err != nil {
			return Call{}, err
		}
		state.Cut = rec.Callback.Reason
		if state.Attempts == 0 && state.State == StateQueued && time.Since(rec.Ended) > q.cfg.ResultTTL {
			// A dead letter is stored for longer than the state of its callback.
			state = nil
		}
		if state != nil && state.State == StateQueued && q.cannotFetch(CallbackLane) {
			state.Reason = reasonCannotFetch
		}
		rec.Callback = state
	}
	return rec.Call, nil
}

// These reasons are only shown, and never stored.
const (
	reasonCannotFetch = "it cannot be fetched from the store; weir's log says why"
	reasonMissing     = "the call is no longer in the queue: it is being canceled, or the store has lost it"
)

// cannotFetch reports whether this instance keeps failing to fetch from a lane.
func (q *Queue) cannotFetch(lane Lane) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.workers[lane]
	return w != nil && w.cannotFetch.Load()
}

// CallPage is one page of GET /system/async-calls.
type CallPage struct {
	Calls []Call `json:"calls"`
	// Next is the parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

// Calls returns up to n calls of a function that have not ended, oldest first and without results. after is
// 0, or Next of the previous page.
func (q *Queue) Calls(ctx context.Context, ref function.Ref, after uint64, n int) (CallPage, error) {
	page := CallPage{Calls: []Call{}}
	for read := 0; ; read++ {
		it, err := q.cfg.Store.OldestItem(ctx, LaneOf(ref), after)
		switch {
		case errors.Is(err, ErrNotFound):
			return page, nil
		case err != nil:
			return CallPage{}, err
		case read == n:
			page.Next = after
			return page, nil
		}
		after = it.Seq
		m, err := decodeItem(it)
		if err != nil {
			continue // it will become a dead letter, or is for a newer instance
		}
		switch call, err := q.LookUpCall(ctx, ID{m.Nonce, it.Seq}); {
		case err == nil && !call.State.Ended():
			call.Result = nil
			page.Calls = append(page.Calls, call)
		case err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrNewerFormat):
			return CallPage{}, err
		}
	}
}

// findJob returns the job of a call, or nil if this instance does not process it.
func (q *Queue) findJob(id ID) *job {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.jobs[id]
}

// findRecord returns the record of a call. A call leaves the queue after its record was written, so the
// record is read again if the queue does not have the call.
func (q *Queue) findRecord(ctx context.Context, id ID) (*record, error) {
	rec, err := q.loadRecord(ctx, id)
	if err != nil || rec != nil && rec.State.Ended() {
		return rec, err
	}
	m, err := q.queuedMessage(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case m != nil && rec != nil:
		return rec, nil
	case m != nil:
		rec = newRecord(id, m)
		if e := q.cfg.Fleet.Get(m.Function); e != nil {
			rec.MaxAttempts = max(1, e.Function().Spec.Retry.Attempts)
		}
		return rec, nil
	}
	rec, err = q.loadRecord(ctx, id)
	if err != nil || rec != nil {
		if rec != nil && !rec.State.Ended() {
			rec.Reason = reasonMissing
		}
		return rec, err
	}
	letter, err := q.cfg.Store.LoadDeadLetter(ctx, id)
	if err != nil {
		return nil, err
	}
	rec, _, err = splitDeadLetter(letter.Data)
	return rec, err
}

// queuedMessage returns the message of a call in the queue, or nil.
func (q *Queue) queuedMessage(ctx context.Context, id ID) (*Message, error) {
	it, err := q.cfg.Store.Get(ctx, id.Seq)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if _, ok := RefOf(it.Lane); !ok {
		return nil, nil
	}
	m, err := decodeItem(it)
	if errors.Is(err, ErrNewerFormat) {
		return nil, err
	}
	if err != nil || m.Nonce != id.Nonce {
		// No client has the ID of an item that cannot be read.
		return nil, nil
	}
	return m, nil
}

// cancellationMemoryTTL is how long a canceled call is remembered, because the store may be delivering it.
const cancellationMemoryTTL = time.Minute

// maxRememberedCancellations limits the number of remembered calls.
const maxRememberedCancellations = 100_000

// Waits between attempts to find a call that is moving from one instance to another.
const (
	cancelRetryDelay = 50 * time.Millisecond
	cancelTries      = 40
)

// Cancel ends a call: a waiting one never runs, and the request of a running one is canceled. The
// error is ErrEnded if it had ended before.
func (q *Queue) Cancel(ctx context.Context, id ID) (Call, error) {
	for tries := 0; ; tries++ {
		j := q.findJob(id)
		if j == nil {
			call, again, err := q.cancelQueued(ctx, id, tries == cancelTries)
			if !again {
				return call, err
			}
			// Another instance has received the call, or is storing its outcome.
			if tries > 0 && wait.Sleep(ctx, cancelRetryDelay) != nil || tries > cancelTries {
				return Call{}, fmt.Errorf("%w: another instance is changing the call", ErrUnavailable)
			}
			continue
		}
		j.cancelCall()
		q.wakeWorker(j.lane, false)
		select {
		case <-j.done:
		case <-ctx.Done():
			return Call{}, fmt.Errorf("%w: the call was canceled, but has not ended yet: %w", ErrUnavailable, ctx.Err())
		}
		if rec := j.record(); rec.State.Ended() {
			call, err := q.LookUpCall(ctx, id)
			if err == nil && rec.Reason != reasonCancelled {
				err = ErrEnded
			}
			return call, err
		}
	}
}

// cancelQueued cancels a call that this instance does not process. again is true if it must be
// called again. An outcome is stored before its call is removed. So if the last try finds neither,
// an earlier Cancel has removed the call, and failed.
func (q *Queue) cancelQueued(ctx context.Context, id ID, last bool) (call Call, again bool, err error) {
	rec, err := q.findRecord(ctx, id)
	if err != nil {
		return Call{}, false, err
	}
	if rec.State.Ended() {
		call, err = q.LookUpCall(ctx, id)
		if err == nil {
			err = ErrEnded
		}
		return call, false, err
	}
	// From now on the call does not start here when the store delivers it.
	q.rememberCancelled(id)
	if q.findJob(id) != nil {
		return Call{}, true, nil
	}
	switch err := q.cfg.Store.Remove(ctx, id.Seq); {
	case errors.Is(err, ErrNotFound) && !last:
		return Call{}, true, nil // it ended meanwhile
	case err != nil && !errors.Is(err, ErrNotFound):
		return Call{}, false, err
	}
	if now, err := q.loadRecord(ctx, id); err != nil {
		return Call{}, false, err
	} else if now != nil && now.State.Ended() {
		return now.Call, false, ErrEnded
	} else if now != nil {
		rec = now
	}
	done := rec.asCancelled()
	for {
		err := q.cfg.Store.Save(ctx, id, done.encode(), q.cfg.ResultTTL)
		if err == nil {
			break
		}
		if wait.Sleep(ctx, cancelRetryDelay) != nil {
			return Call{}, false, err
		}
	}
	if _, instances := q.instanceRank(); instances > 1 {
		// Another instance may be running it. It also reads the record.
		_ = q.cfg.Store.Notify(append([]byte{notifyCancel}, id.String()...))
	}
	ref, _ := function.ParseRef(done.Function, "")
	q.metrics.countEndedCall(ref, &done.Call)
	return done.Call, false, nil
}

// rememberCancelled prevents the start of a canceled call that the store may be delivering.
func (q *Queue) rememberCancelled(id ID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.cancelled) < maxRememberedCancellations {
		q.cancelled[id] = time.Now()
	}
}

// cancelLocally is called when another instance has canceled a call.
func (q *Queue) cancelLocally(id ID) {
	q.rememberCancelled(id)
	if j := q.findJob(id); j != nil {
		j.cancelCall()
		q.wakeWorker(j.lane, false)
	}
}
