package queue

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// A callback that has failed becomes a dead letter of its function, with an ID of its own, because its call may be one too.
// Sending it again creates a new callback, whose record belongs to that ID. So no ended record is ever reopened, and the
// records of a call's callbacks form a chain through Record.DeadLetter.

// completeCallback stores the outcome of a callback.
func (j *job) completeCallback(rec *storage.Record) (later time.Time) {
	if rec.State != storage.StateSucceeded {
		letter := *rec
		letter.ID, letter.Reason = j.id.String(), withCause(reasonCallback, rec.Reason)
		switch stored, full := j.addDeadLetter(&letter); {
		case full:
			return j.park(rec)
		case !stored:
			return time.Time{}
		}
		rec.DeadLetter = letter.ID
	}
	if j.saveResult(rec) && j.ack() {
		j.q.callbacks.countEnded(j.receiver, rec)
	}
	return time.Time{}
}

// callOf returns the call whose result a callback has.
func callOf(m *storage.Message) storage.ID { return cmp.Or(m.Resent, m.ResultOf) }

// resend queues the callback of a dead letter again.
func (c *callbackSender) resend(ctx context.Context, letter storage.ID, m *storage.Message) error {
	again := *m
	again.Accepted, again.ResultOf, again.Resent = time.Now(), letter, callOf(m)
	if err := c.put(ctx, letter, again.Encode(), space.ResendShare); err != nil {
		return err
	}
	queued := storage.NewRecord(letter, &again).Encode()
	err := c.q.cfg.Store.SaveUnlessEnded(ctx, callbackRecordID(letter), queued, c.q.pendingRecordTTL(), func([]byte) bool { return true })
	if errors.Is(err, storage.ErrEnded) { // it has a record already
		return nil
	}
	return err
}

// loadLatestRecord returns the record of a call's latest callback, or nil.
func (c *callbackSender) loadLatestRecord(ctx context.Context, id storage.ID) (latest *storage.Record, _ error) {
	for {
		rec, err := c.q.loadRecord(ctx, callbackRecordID(id))
		if err != nil || rec == nil {
			return latest, err
		}
		latest = rec
		next, _ := storage.ParseID(rec.DeadLetter) // zero without one
		if next.Seq <= id.Seq {
			return latest, nil
		}
		id = next
	}
}

// deleteLetterOf deletes the dead letter that the callback of a call has become, if its record still names one.
func (c *callbackSender) deleteLetterOf(ctx context.Context, call storage.ID) error {
	rec, err := c.loadLatestRecord(ctx, call)
	if err != nil || rec == nil || rec.DeadLetter == "" {
		return err
	}
	letter, err := storage.ParseID(rec.DeadLetter)
	if err == nil {
		err = c.q.cfg.Store.DeleteDeadLetter(ctx, letter)
	}
	if errors.Is(err, storage.ErrNotFound) {
		return nil
	}
	return err
}
