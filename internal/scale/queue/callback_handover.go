package queue

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// A result gets from its call to its receiver in one of three ways:
//
//   - For one of weir's own functions, it becomes a call at once.
//   - Otherwise it enters the lane of callbacks.
//   - If that is full, it is sent directly, so that a receiver which is down does not stop the others.
//
// Until one of them succeeds, the call stays in the store, and its response in memory.

// maxCallsAwaitingSpace is how many results of a function may wait for space before no further call starts.
const maxCallsAwaitingSpace = 16

const reasonAwaitsSpace = "the handler has responded, and the callback waits for room in the store; weir status says what is full"

// passOnResult blocks until the callback has been stored or sent. It returns false if the call is canceled or weir stops
// first.
func (j *job) passOnResult(r jobDecision) (passed bool) {
	j.passesOnResult.Store(true)
	// Canceling this context interrupts the wait for space, but not a write. One last try follows.
	until, cancel := context.WithCancelCause(j.q.fetchCtx)
	defer cancel(nil)
	j.mu.Lock()
	j.cancel = cancel
	if j.cancelled {
		cancel(nil)
	}
	j.mu.Unlock()
	var counted int64
	defer func() { j.queue.awaitingSpace.Add(-counted) }()
	waiting := sync.OnceFunc(func() {
		counted = 1
		j.queue.awaitingSpace.Add(1)
		j.memory.releaseStoreCopies()
		rec := *j.record()
		rec.Reason = reasonAwaitsSpace
		j.setRecord(&rec)
	})
	for {
		isLastTry, full := until.Err() != nil, false
		ok := j.retryStoreWrite("callback", func(ctx context.Context) (err error) {
			err = j.q.callbacks.enqueue(space.WithPatience(ctx, until, waiting), j.m, j.id, &r.rec.Call, r.response)
			full = errors.Is(err, storage.ErrFull)
			if full {
				return nil
			}
			return err
		})
		if !full {
			return ok
		}
		if isLastTry {
			if !j.isCancelled() {
				j.q.cfg.Log.Warn("the store has no room for the callback of an asynchronous call, so the call will run again", "call_id", loggedCallID(r.rec.CallID))
			}
			return false
		}
		waiting()
		_ = wait.Sleep(until, space.StoppedLaneInterval)
	}
}

// enqueue tries once to pass on the result of an ended call, if it has a callback URL. a is its last response, or nil.
// Repeating it within the store's duplicate window stores nothing.
func (c *callbackSender) enqueue(ctx context.Context, m *storage.Message, id storage.ID, state *storage.Call, a *Response) (err error) {
	if m.Callback == "" {
		return nil
	}
	request := newCallbackResult(m, id, state, a).Request()
	data := request.Encode()
	to := c.client.ReceiverOf(m.Callback)
	if to.Own {
		err = c.sendNow(ctx, request, to)
		// The function has refused the callback, or its lane has reached its maximum number of calls. Use the callback lane, or
		// a function that sends callbacks to itself would deadlock.
		if errors.Is(err, errNotDelivered) || errors.Is(err, storage.ErrFull) && !errors.Is(err, space.ErrShareUsed) {
			err = c.put(ctx, id, data, space.CallbackShare)
		}
	} else {
		err = c.put(ctx, id, data, space.CallbackShare)
		if errors.Is(err, storage.ErrFull) {
			err = c.bypassLane(ctx, request, to, data)
		}
	}
	if err != nil {
		return fmt.Errorf("callback of item %d: %w", id.Seq, err)
	}
	return nil
}

// put adds a callback to the lane.
func (c *callbackSender) put(ctx context.Context, id storage.ID, data []byte, s space.Share) error {
	done, ok := c.q.itemSpace.Take(storage.CallbackLane, len(data), c.q.shareFor(s))
	if !ok {
		return space.ErrShareUsed
	}
	_, duplicate, err := c.q.cfg.Store.Put(ctx, storage.CallbackLane, data, callbackKey(id))
	done(err == nil && !duplicate)
	if err == nil {
		c.q.queueOf(storage.CallbackLane).wake(true)
	}
	return err
}

// bypassLane sends a callback directly while the lane is full, one at a time for each receiver. It tries the lane again
// first.
func (c *callbackSender) bypassLane(ctx context.Context, m *storage.Message, to *callback.Receiver, data []byte) error {
	waiting, cancel := space.BeginWait(ctx)
	defer cancel()
	err := space.ErrShareUsed
	c.bypasses.Do(waiting, to.Key, func() {
		err = c.put(ctx, m.ResultOf, data, space.CallbackShare)
		if errors.Is(err, storage.ErrFull) {
			err = c.sendNow(ctx, m, to)
		}
		if errors.Is(err, storage.ErrFull) {
			pause, cancel := space.BeginWait(ctx) // the receiver has failed; this does not use up an attempt
			defer cancel()
			<-pause.Done()
		}
	})
	return err
}

// errNotDelivered is for a callback that needs room in the lane, because only there can it be tried again or become a dead letter.
var errNotDelivered = fmt.Errorf("the callback has failed: %w", space.ErrShareUsed)

// sendNow delivers a callback that is not in the lane, and stores its record.
func (c *callbackSender) sendNow(ctx context.Context, m *storage.Message, to *callback.Receiver) error {
	r, err := c.deliver(ctx, m, to, storage.NewRecord(m.ResultOf, m))
	if err != nil {
		return err
	}
	if r.rec == nil || r.rec.State != storage.StateSucceeded {
		return errNotDelivered
	}
	ctx, cancel := context.WithTimeout(c.q.writeCtx, storeTimeout) // the receiver may have used up the time of ctx
	defer cancel()
	if err := c.q.cfg.Store.Save(ctx, callbackRecordID(m.ResultOf), r.rec.Encode(), c.q.cfg.ResultTTL); err != nil {
		return err
	}
	c.countEnded(to, r.rec)
	return nil
}
