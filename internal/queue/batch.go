package queue

import (
	"context"
	"time"
)

// While calls wait for a slot, the outcomes of those that have run are stored together: after batchTime, or when
// there are maxBatch. That saves CPU time for the deliveries. After a crash, the calls of a batch run again.
const (
	batchTime = 10 * time.Millisecond
	maxBatch  = maxSettling / 4
)

// batch has jobs that have returned from the gateway, and whose outcomes wait to be stored.
type batch struct {
	jobs []*job
	due  time.Time
}

// addToBatch adds a job whose outcome is set.
func (w *worker) addToBatch(j *job, now time.Time) {
	if len(w.batch.jobs) == 0 {
		w.batch.due = now.Add(batchTime)
	}
	if w.batch.jobs = append(w.batch.jobs, j); len(w.batch.jobs) == maxBatch {
		w.storeBatch()
	}
}

func (w *worker) storeBatch() {
	jobs := w.batch.jobs
	w.batch = batch{}
	w.q.goroutines.Go(func() { w.settleAll(jobs) })
}

// settleAll stores the outcomes of the jobs. Those that need more than a record, and all of them after an error,
// are settled separately, which repeats requests as needed.
func (w *worker) settleAll(jobs []*job) {
	separately := func(j *job) { w.q.goroutines.Go(func() { w.settled <- j.settle(*j.outcome) }) }
	var plain []*job
	for _, j := range jobs {
		if j.stopSaving(); j.outcome.action == end && j.m.Callback == "" && !j.isAbandoned() {
			plain = append(plain, j)
		} else {
			separately(j)
		}
	}
	if len(plain) < 2 || !w.q.endAll(plain) {
		for _, j := range plain {
			separately(j)
		}
		return
	}
	for _, j := range plain {
		w.q.metrics.ended(j.m.Function, &j.outcome.rec.Call)
		j.release()
		w.settled <- time.Time{}
	}
}

// endAll stores the last records of calls, and then removes the calls. It reports whether both steps succeeded.
func (q *Queue) endAll(jobs []*job) bool {
	records, deliveries := make([]Record, len(jobs)), make([]Delivery, len(jobs))
	for i, j := range jobs {
		rec := *j.outcome.rec // a copy, because others read it after setRecord, and settle may change the original
		rec.Result = q.result(j.outcome.answer)
		j.setRecord(&rec)
		records[i], deliveries[i] = Record{j.id, rec.encode()}, j.currentDelivery()
	}
	ctx, cancel := context.WithTimeout(q.writeCtx, storeTimeout)
	defer cancel()
	return q.cfg.Store.SaveAll(ctx, records, q.cfg.ResultKeep) == nil && q.cfg.Store.AckAll(ctx, deliveries) == nil
}
