package queue

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// sweepBatchSize is how many calls are fetched at once.
	sweepBatchSize = 16
	// sweepRetryWait is the wait if the oldest call has expired but is running or delayed.
	sweepRetryWait = 30 * time.Second
)

// sweepExpiredIfDue looks for expired calls, which may wait for a function that does not exist or is full
// all the time. Nothing is fetched unless the oldest call has expired, and the store does not
// deliver calls that are running.
func (f *functionQueue) sweepExpiredIfDue() {
	if _, isCall := storage.RefOf(f.lane); !isCall || !f.isInCharge() {
		return
	}
	f.mu.Lock()
	due := !time.Now().Before(f.sweepAt)
	f.mu.Unlock()
	if !due {
		return
	}
	f.startOnce(&f.sweeping, func() {
		at := f.sweepExpired()
		f.mu.Lock()
		defer f.mu.Unlock()
		f.sweeping, f.sweepAt = false, at
	})
}

// sweepExpired moves expired calls to the dead letters, and returns when to look again.
func (f *functionQueue) sweepExpired() (nextSweep time.Time) {
	q, lane := f.q, f.lane
	for {
		ctx, cancel := context.WithTimeout(q.runCtx, storeTimeout)
		oldest, err := q.cfg.Store.OldestItem(ctx, lane, 0)
		cancel()
		now := time.Now()
		switch expires := oldest.Stored.Add(q.cfg.MaxAge); {
		case errors.Is(err, storage.ErrNotFound):
			return time.Time{}
		case err != nil:
			return now.Add(sweepRetryWait)
		case now.Before(expires):
			return expires
		}
		if q.isDraining() || !f.sweepExpiredBatch() {
			return now.Add(sweepRetryWait)
		}
	}
}

// sweepExpiredBatch fetches up to sweepBatchSize calls, and reports whether one had expired.
func (f *functionQueue) sweepExpiredBatch() (expired bool) {
	q, lane := f.q, f.lane
	ctx, cancel := context.WithTimeout(q.runCtx, storeTimeout)
	defer cancel()
	reserved, fetch := f.reserveFetch(sweepBatchSize)
	defer reserved.Release()
	got, err := fetch(ctx, 0)
	if err != nil {
		q.cfg.Log.Warn("expired asynchronous calls cannot be fetched from the store, and stay queued until they can", "lane", string(lane), "error", err)
	}
	for _, d := range got {
		j, unreadable := f.newJob(d)
		var r jobDecision
		switch {
		case j == nil:
			continue
		case q.claims.mayRunElsewhere(j.id, d.WasLeased(), j.deliveredAt):
			r = j.leaveToOwner()
		case unreadable != nil:
			r = j.undecodableDecision(unreadable)
		default:
			r = j.decideWithoutRun()
		}
		expired = expired || r.action == actionDeadLetter
		j.storeOutcome(r)
	}
	return expired
}
