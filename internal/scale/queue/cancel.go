package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// A call is canceled in three steps: its job is stopped, its record is stored, and it is removed. So a crash leaves
// no call without a record. CancelAll takes the same steps for many calls.

// Cancel ends a call: a waiting one never runs, and the request of a running one is canceled. The
// error is ErrEnded if it had ended before.
func (q *Queue) Cancel(ctx context.Context, id storage.ID) (storage.Call, error) {
	rec, err := q.findRecord(ctx, id)
	if err != nil {
		return storage.Call{}, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout) // it goes on if the client leaves
	defer cancel()
	call := rec.Call
	if !rec.State.Ended() {
		q.jobs.cancel(id)
		ref, _ := function.ParseRef(rec.Function, "")
		call, err = q.storeCancellation(ctx, ref, id, rec)
	}
	if err == nil && call.Reason == reasonCancelled { // also after an earlier Cancel, which may have failed halfway
		if _, instances := q.instanceRank(); instances > 1 {
			// Another instance may be running it. It also reads the record.
			_ = q.cfg.Store.Notify(append([]byte{notifyCancel}, id.String()...))
		}
		err = q.removeIfQueued(ctx, id)
	}
	if err != nil || call.Reason == reasonCancelled && !rec.State.Ended() {
		return call, err
	}
	call, err = q.LookUpCall(ctx, id)
	return call, cmp.Or(err, storage.ErrEnded)
}

// removeIfQueued removes a call from its lane. It checks the nonce first, because a store that has lost its data reuses
// sequence numbers.
func (q *Queue) removeIfQueued(ctx context.Context, id storage.ID) error {
	if m, err := q.queuedMessage(ctx, id); m == nil {
		return err
	}
	return q.removeEndedCall(ctx, id)
}

// storeCancellation stores the last record of a call that cannot start any more, and returns how it has ended.
func (q *Queue) storeCancellation(ctx context.Context, ref function.Ref, id storage.ID, rec *storage.Record) (storage.Call, error) {
	if j := q.jobs.find(id); j != nil {
		select {
		case <-j.done:
		case <-ctx.Done():
			return storage.Call{}, fmt.Errorf("%w: the call was canceled, but has not ended yet: %w", storage.ErrUnavailable, ctx.Err())
		}
		if ended := j.record(); ended.State.Ended() {
			return ended.Call, nil
		}
	}
	// Most calls have no record yet, and need only this request.
	var stored *storage.Record
	var unreadable error
	done := asCancelled(rec)
	err := q.cfg.Store.SaveUnlessEnded(ctx, id, done.Encode(), q.cfg.ResultTTL, func(data []byte) bool {
		stored, unreadable = storage.DecodeRecord(data)
		return unreadable == nil || errors.Is(unreadable, storage.ErrNewerFormat)
	})
	if errors.Is(err, storage.ErrEnded) {
		switch {
		case unreadable != nil:
			return storage.Call{}, unreadable
		case stored.State.Ended():
			return stored.Call, nil
		}
		done = asCancelled(stored)
		err = q.cfg.Store.Save(ctx, id, done.Encode(), q.cfg.ResultTTL)
	}
	if err != nil {
		return storage.Call{}, err
	}
	q.metrics.countEndedCall(ref, &done.Call)
	return done.Call, nil
}

// removeEndedCall removes a call whose outcome is stored, unless another instance was faster.
func (q *Queue) removeEndedCall(ctx context.Context, id storage.ID) error {
	if err := q.cfg.Store.Remove(ctx, id.Seq); !errors.Is(err, storage.ErrNotFound) {
		return err
	}
	return nil
}
