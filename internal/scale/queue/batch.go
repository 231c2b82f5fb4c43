package queue

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// While calls wait for a slot, the outcomes of those that have run are stored together: after batchDelay, or when
// there are maxOutcomeBatchSize. That saves a quarter of the CPU time per call (bench -only async).
// But a crash repeats the calls that wait here.
const (
	batchDelay          = 10 * time.Millisecond
	maxOutcomeBatchSize = maxPendingOutcomes / 4
)

// outcomeBatch has jobs that have returned from the gateway, and whose outcomes wait to be stored.
type outcomeBatch struct {
	jobs []*job
	due  time.Time
}

// addToBatch adds a job whose outcome is set.
func (w *worker) addToBatch(j *job, now time.Time) {
	if len(w.batch.jobs) == 0 {
		w.batch.due = now.Add(batchDelay)
	}
	w.batch.jobs = append(w.batch.jobs, j)
	if len(w.batch.jobs) == maxOutcomeBatchSize {
		w.storeBatch()
	}
}

func (w *worker) storeBatch() {
	jobs := w.batch.jobs
	w.batch = outcomeBatch{}
	w.q.goroutines.Go(func() { w.storeOutcomes(jobs) })
}

// storeOutcomes stores the outcomes of the jobs together. Retries, dead letters, stopped calls and calls with a callback
// are stored one by one. They are still part of the batch, so that their writes do not delay the next deliveries.
func (w *worker) storeOutcomes(jobs []*job) {
	var plain []*job
	for _, j := range jobs {
		if j.outcome.action == actionComplete && j.m.Callback == "" && !j.isAlreadyEnded() && !j.isCancelled() {
			plain = append(plain, j)
		} else {
			w.storeOutcomeSeparately(j)
		}
	}
	if len(plain) < 2 || !w.q.saveAllRecords(plain) {
		for _, j := range plain {
			w.storeOutcomeSeparately(j)
		}
		return
	}
	acknowledged := w.q.ackAll(plain)
	finish := func(j *job) {
		if acknowledged || j.ack() {
			w.q.metrics.countEndedCall(j.m.Function, &j.outcome.rec.Call)
		}
		j.release()
		w.settled <- time.Time{}
	}
	for _, j := range plain {
		if acknowledged {
			finish(j)
		} else {
			w.q.goroutines.Go(func() { finish(j) })
		}
	}
}

// storeOutcomeSeparately settles a job of a batch in its own goroutine, which repeats requests that fail.
func (w *worker) storeOutcomeSeparately(j *job) {
	w.q.goroutines.Go(func() {
		if j.isCancelled() && j.outcome.rec.Reason != reasonCancelled {
			j.retryStoreWrite("record", j.saveProgress) // abandons the job if another instance has stored the cancellation
		}
		w.settled <- j.storeOutcome(*j.outcome)
	})
}

// saveAllRecords reports whether it has stored the last records of all jobs.
func (q *Queue) saveAllRecords(jobs []*job) (saved bool) {
	records := make([]storage.EncodedRecord, len(jobs))
	for i, j := range jobs {
		rec := *j.outcome.rec // a copy, because others read it after setRecord, and storeOutcome may change the original
		rec.Result = q.resultToStore(j.outcome.response)
		j.setRecord(&rec)
		records[i] = storage.EncodedRecord{ID: j.id, Data: rec.Encode()}
	}
	return q.tryBatchWrite(func(ctx context.Context) error { return q.cfg.Store.SaveAll(ctx, records, q.cfg.ResultTTL) })
}

// ackAll reports whether it has acknowledged all jobs.
func (q *Queue) ackAll(jobs []*job) (acked bool) {
	deliveries := make([]storage.Delivery, len(jobs))
	for i, j := range jobs {
		deliveries[i] = j.currentDelivery()
	}
	return q.tryBatchWrite(func(ctx context.Context) error { return q.cfg.Store.AckAll(ctx, deliveries) })
}

func (q *Queue) tryBatchWrite(write func(context.Context) error) (succeeded bool) {
	ctx, cancel := context.WithTimeout(q.writeCtx, storeTimeout)
	defer cancel()
	err := write(ctx)
	if err != nil {
		q.cfg.Log.Debug("the outcomes of several asynchronous calls were not stored together; storing each of them", "error", err)
	}
	return err == nil
}
