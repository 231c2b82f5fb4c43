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
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// DeleteDeadLetters deletes the dead letters of a function with numbers up to through, and returns how many.
func (q *Queue) DeleteDeadLetters(ctx context.Context, ref function.Ref, through uint64) (deleted int, err error) {
	return q.cfg.Store.DeleteDeadLetters(ctx, storage.LaneOf(ref), through)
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
	// cancelPageTimeout is how long one CancelAll goes on, well within the timeouts of clients and proxies.
	cancelPageTimeout = 2 * time.Second
	// A group of calls is read, and then canceled, by cancelWorkers goroutines. Each reads seqsPerCancelWorker numbers. If memory
	// is short, fewer goroutines read the same group.
	cancelWorkers       = 32
	seqsPerCancelWorker = 32
	// Calls above largeCallSize bytes are read by one goroutine, because each keeps a block of the store in memory.
	largeCallSize = 16 << 10
	// cancelFetchPause is how long no calls of a lane are fetched after a group. It bridges the time until the next page,
	// and ends by itself if the client has left.
	cancelFetchPause = 3 * time.Second
)

// CancelAll cancels one page of the calls of a function with numbers above after and up to through, oldest first. Each
// gets the same record as from Cancel. Until the last page, no further calls of the function are fetched, so that they
// do not start while older ones are being canceled. After an error, the page can be repeated.
func (q *Queue) CancelAll(ctx context.Context, ref function.Ref, after, through uint64) (page CanceledPage, err error) {
	lane := storage.LaneOf(ref)
	for start := time.Now(); time.Since(start) < cancelPageTimeout; {
		group, err := q.readCallGroup(ctx, lane, after, through)
		if err != nil {
			return page, err
		}
		mark := cancelRange{Lane: lane, After: after, Through: group.last, Hold: !group.isLast}
		q.broadcastCancelRange(mark)
		n, err := q.cancelGroup(ctx, ref, group)
		page.Canceled, page.Unreadable = page.Canceled+n, page.Unreadable+group.unreadable
		if err != nil || !mark.Hold {
			return page, err
		}
		after = group.last
	}
	page.Next = after
	return page, nil
}

// callGroup has all calls of a lane in a range of numbers. last is the highest number that was read.
type callGroup struct {
	calls      []callWithRecord // oldest first
	unreadable int
	last       uint64
	// isLast is true if no further group follows.
	isLast bool
}

// callWithRecord is the ID of a call with the record that storage.NewRecord returns for it.
type callWithRecord struct {
	id  storage.ID
	rec *storage.Record
}

// readCallGroup reads the next calls with numbers above after and up to through.
func (in *Inspector) readCallGroup(ctx context.Context, lane storage.Lane, after, through uint64) (callGroup, error) {
	first, err := in.store.OldestItem(ctx, lane, after)
	if errors.Is(err, storage.ErrNotFound) || err == nil && first.Seq > through {
		return callGroup{last: after, isLast: true}, nil
	} else if err != nil {
		return callGroup{}, err
	}
	wanted := cancelWorkers
	if len(first.Data) > largeCallSize {
		wanted = 1
	}
	workers, reserved := in.reserveReaders(wanted, in.store.MaxItemSize())
	defer reserved.Release()
	seqsEach := uint64(wanted * seqsPerCancelWorker / workers)
	parts := make([]callGroup, workers)
	errs := make([]error, workers)
	end := first.Seq - 1
	var readers sync.WaitGroup
	for i := range parts {
		from, to := end, min(end+seqsEach, through)
		readers.Go(func() { parts[i], errs[i] = in.readCallRange(ctx, lane, from, to) })
		end = to
	}
	readers.Wait()
	all := callGroup{last: first.Seq, isLast: end == through}
	for _, part := range parts {
		all.calls, all.unreadable = append(all.calls, part.calls...), all.unreadable+part.unreadable
		all.last = max(all.last, part.last)
	}
	return all, cmp.Or(errs...)
}

func (in *Inspector) readCallRange(ctx context.Context, lane storage.Lane, after, through uint64) (g callGroup, err error) {
	for after < through {
		it, err := in.store.OldestItem(ctx, lane, after)
		if errors.Is(err, storage.ErrNotFound) || err == nil && it.Seq > through {
			break
		} else if err != nil {
			return g, err
		}
		after, g.last = it.Seq, it.Seq
		if m, err := storage.DecodeItem(it); err == nil {
			id := storage.ID{Nonce: m.Nonce, Seq: it.Seq}
			g.calls = append(g.calls, callWithRecord{id, storage.NewRecord(id, m)})
		} else {
			g.unreadable++
		}
	}
	return g, nil
}

// cancelGroup cancels calls after broadcastCancelRange, and counts those that had not ended otherwise. The records are written
// before the calls are removed, so that a crash leaves no call without one. It goes on if the client leaves.
func (q *Queue) cancelGroup(ctx context.Context, ref function.Ref, g callGroup) (numCancelled int, _ error) {
	if len(g.calls) == 0 {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	var count atomic.Int64
	err := eachCall(g.calls, func(c callWithRecord) error {
		call, err := q.storeCancellation(ctx, ref, c.id, c.rec)
		if err == nil && call.Reason == reasonCancelled {
			count.Add(1)
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	removed := false
	if g.unreadable == 0 {
		removed, err = q.cfg.Store.RemoveOldest(ctx, storage.LaneOf(ref), g.calls[0].id.Seq, g.calls[len(g.calls)-1].id.Seq)
	}
	if err == nil && !removed {
		err = eachCall(g.calls, func(c callWithRecord) error { return q.removeEndedCall(ctx, c.id) })
	}
	return int(count.Load()), err
}

// eachCall calls do in cancelWorkers goroutines, and returns one of its errors.
func eachCall(calls []callWithRecord, do func(callWithRecord) error) error {
	var workers sync.WaitGroup
	errs := make([]error, cancelWorkers)
	for w := range errs {
		workers.Go(func() {
			for i := w; i < len(calls) && errs[w] == nil; i += cancelWorkers {
				errs[w] = do(calls[i])
			}
		})
	}
	workers.Wait()
	return cmp.Or(errs...)
}

// cancelRange says that the calls of a lane with numbers above After and up to Through are canceled. One notification
// for each call would overflow the buffers of the other instances.
type cancelRange struct {
	Lane    storage.Lane `json:"lane"`
	After   uint64       `json:"after"`
	Through uint64       `json:"through"`
	// Hold pauses the fetching from the lane, because more ranges will follow.
	Hold bool `json:"hold,omitempty"`
	at   time.Time
}

func (m cancelRange) covers(seq uint64) bool { return seq > m.After && seq <= m.Through }

// broadcastCancelRange applies a cancelRange in all instances.
func (q *Queue) broadcastCancelRange(m cancelRange) {
	q.applyCancelRange(m)
	if _, instances := q.instanceRank(); instances > 1 {
		text, _ := json.Marshal(m) // it has only numbers and texts
		// If it is lost, the other instances find the records, as after Cancel.
		_ = q.cfg.Store.Notify(append([]byte{notifyCancelAll}, text...))
	}
}

// receiveCancelRange applies a notification from broadcastCancelRange.
func (q *Queue) receiveCancelRange(text string) {
	var m cancelRange
	if json.Unmarshal([]byte(text), &m) == nil {
		q.applyCancelRange(m)
	}
}

// applyCancelRange stops the jobs of a cancelRange, and remembers it for calls that the store is delivering.
func (q *Queue) applyCancelRange(m cancelRange) {
	q.jobs.cancelRange(m)
	q.queueOf(m.Lane).wake(false)
}
