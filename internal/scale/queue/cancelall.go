package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Extent describes what a function has in the store at one moment. Later calls and dead letters have higher numbers.
type Extent struct {
	// Calls counts those that have not ended.
	Calls          int    `json:"calls"`
	LastCall       uint64 `json:"lastCall"`
	DeadLetters    int    `json:"deadLetters"`
	LastDeadLetter uint64 `json:"lastDeadLetter"`
}

// Extent returns the limits for CancelAll and DropAll, and about how many they would affect.
func (q *Queue) Extent(ctx context.Context, ref function.Ref) (e Extent, err error) {
	e.LastCall, e.LastDeadLetter, err = q.cfg.Store.LastNumbers(ctx)
	if err != nil {
		return Extent{}, err
	}
	backlogs, err := q.cfg.Store.Backlogs(ctx)
	if err != nil {
		return Extent{}, err
	}
	dead, err := q.cfg.Store.CountDeadLetters(ctx)
	e.Calls, e.DeadLetters = backlogs[LaneOf(ref)].Items, dead[LaneOf(ref)]
	return e, err
}

// DropAll deletes the dead letters of a function with numbers up to through, and returns how many.
func (q *Queue) DropAll(ctx context.Context, ref function.Ref, through uint64) (int, error) {
	return q.cfg.Store.DeleteDeadLetters(ctx, LaneOf(ref), through)
}

// CanceledPage is the result of one CancelAll.
type CanceledPage struct {
	Canceled int `json:"canceled"`
	// Unreadable counts the items that stay, because they are damaged or have a newer format.
	Unreadable int `json:"unreadable,omitempty"`
	// Next is the parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

const (
	// cancelPageTime is how long one CancelAll goes on, well within the timeouts of clients and proxies.
	cancelPageTime = 2 * time.Second
	// cancelGroupSize is how many calls are read and then canceled together, by cancelWriters goroutines.
	cancelGroupSize = 256
	cancelWriters   = 32
	// cancelHold is how long no calls of a lane are fetched after a group. It bridges the time until the next page,
	// and ends by itself if the client has left.
	cancelHold = 3 * time.Second
)

// CancelAll cancels one page of the calls of a function with numbers above after and up to through, oldest first. Each
// gets the same record as from Cancel. Until the last page, no further calls of the function are fetched, so that they
// do not start while older ones are being canceled. After an error, the page can be repeated.
func (q *Queue) CancelAll(ctx context.Context, ref function.Ref, after, through uint64) (page CanceledPage, err error) {
	lane := LaneOf(ref)
	for start := time.Now(); time.Since(start) < cancelPageTime; {
		var group []*record
		mark := cancelMark{Lane: lane, After: after, Hold: true}
		for read := 0; mark.Hold && read < cancelGroupSize && (read == 0 || time.Since(start) < cancelPageTime); read++ {
			it, err := q.cfg.Store.Oldest(ctx, lane, after)
			if errors.Is(err, ErrNotFound) || err == nil && it.Seq > through {
				mark.Hold = false
				break
			} else if err != nil {
				return page, err
			}
			after = it.Seq
			if m, err := decodeItem(it); err == nil {
				group = append(group, newRecord(ID{m.Nonce, it.Seq}, m))
			} else {
				page.Unreadable++
			}
		}
		mark.Through = after
		q.announce(mark)
		n, err := q.cancelGroup(ctx, ref, group)
		page.Canceled += n
		if err != nil || !mark.Hold {
			return page, err
		}
	}
	page.Next = after
	return page, nil
}

// cancelGroup cancels calls that were announced, and counts those that had not ended otherwise. It goes on if the client
// leaves, so that no call stays half canceled.
func (q *Queue) cancelGroup(ctx context.Context, ref function.Ref, group []*record) (int, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	var count atomic.Int64
	var writers sync.WaitGroup
	errs := make([]error, cancelWriters)
	for w := range errs {
		writers.Go(func() {
			for i := w; i < len(group); i += cancelWriters {
				call, err := q.cancelAnnounced(ctx, ref, group[i])
				if err == nil && call.Reason == reasonCancelled {
					count.Add(1)
				}
				errs[w] = cmp.Or(errs[w], err)
			}
		})
	}
	writers.Wait()
	return int(count.Load()), cmp.Or(errs...)
}

// cancelAnnounced ends a call that cannot start any more, and returns how it has ended. rec is its record as a queued
// call. The record is written before the call is removed, so that a crash leaves no call without one.
func (q *Queue) cancelAnnounced(ctx context.Context, ref function.Ref, rec *record) (Call, error) {
	id, _ := ParseID(rec.ID) // newRecord has formatted it
	if j := q.job(id); j != nil {
		select {
		case <-j.done:
		case <-ctx.Done():
			return Call{}, ctx.Err()
		}
		if ended := j.record(); ended.State.Ended() {
			return ended.Call, nil
		}
	}
	// Most calls have no record yet, and need only this request.
	var stored *record
	var unreadable error
	done := rec.asCancelled()
	err := q.cfg.Store.SaveUnless(ctx, id, done.encode(), q.cfg.ResultKeep, func(data []byte) bool {
		stored, unreadable = decodeRecord(data)
		return unreadable == nil || errors.Is(unreadable, ErrNewer)
	})
	if errors.Is(err, ErrEnded) {
		switch {
		case unreadable != nil:
			return Call{}, unreadable
		case stored.State.Ended():
			return stored.Call, q.removeEnded(ctx, id)
		}
		done = stored.asCancelled()
		err = q.cfg.Store.Save(ctx, id, done.encode(), q.cfg.ResultKeep)
	}
	if err != nil {
		return Call{}, err
	}
	q.metrics.ended(ref, &done.Call)
	return done.Call, q.removeEnded(ctx, id)
}

// removeEnded removes a call whose outcome is stored, unless another instance was faster.
func (q *Queue) removeEnded(ctx context.Context, id ID) error {
	if err := q.cfg.Store.Remove(ctx, id.Seq); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

// cancelMark says that the calls of a lane with numbers above After and up to Through are canceled. One notification
// for each call would overflow the buffers of the other instances.
type cancelMark struct {
	Lane    Lane   `json:"lane"`
	After   uint64 `json:"after"`
	Through uint64 `json:"through"`
	// Hold is true if more will follow.
	Hold bool `json:"hold,omitempty"`
	at   time.Time
}

func (m cancelMark) covers(seq uint64) bool { return seq > m.After && seq <= m.Through }

// announce applies a mark in all instances.
func (q *Queue) announce(m cancelMark) {
	q.applyMark(m)
	if _, instances := q.share(); instances > 1 {
		text, _ := json.Marshal(m) // it has only numbers and texts
		// If it is lost, the other instances find the records, as after Cancel.
		_ = q.cfg.Store.Notify(append([]byte{notifyCancelAll}, text...))
	}
}

// receiveMark takes the mark of any instance.
func (q *Queue) receiveMark(text string) {
	var m cancelMark
	if json.Unmarshal([]byte(text), &m) == nil {
		q.applyMark(m)
	}
}

// applyMark stops the jobs of a mark, and remembers it for calls that the store is delivering.
func (q *Queue) applyMark(m cancelMark) {
	var stopped []*job
	m.at = time.Now()
	q.mu.Lock()
	if earlier, ok := q.marks[m.Lane]; ok && m.After <= earlier.Through && earlier.After <= m.Through {
		m.After, m.Through = min(m.After, earlier.After), max(m.Through, earlier.Through)
	}
	q.marks[m.Lane] = m
	for id, j := range q.jobs {
		if j.lane == m.Lane && m.covers(id.Seq) {
			stopped = append(stopped, j)
		}
	}
	q.mu.Unlock()
	for _, j := range stopped {
		j.stop()
	}
	q.wake(m.Lane, false)
}

// isBeingCancelled reports whether CancelAll works on a lane.
func (q *Queue) isBeingCancelled(lane Lane) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	m := q.marks[lane]
	return m.Hold && time.Since(m.at) < cancelHold
}
