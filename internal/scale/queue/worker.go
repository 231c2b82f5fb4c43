package queue

import (
	"container/heap"
	"context"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// quotaCheckInterval is how often a worker checks its share of the pods, which depends on the number of instances.
	quotaCheckInterval = time.Second
	// fetchLongPollTimeout is how long the store may wait for an item.
	fetchLongPollTimeout = time.Second
	// fetchRetryWait is the wait after an error of the store.
	fetchRetryWait = time.Second
	// maxUnloggedFailures is how many fetches in a row may fail without an error in the log.
	maxUnloggedFailures = 2
	// maxPrefetchWait is how long a call waits here. Then it is requeued, because another instance may have a
	// free slot.
	maxPrefetchWait = time.Second
	// maxPendingOutcomes limits the number of calls whose outcomes are being written, in case the store is
	// slow.
	maxPendingOutcomes = 256
	// maxTrackedDueTimes limits the number of delayed calls whose time is known here. The others start up to a second
	// late.
	maxTrackedDueTimes = 4096
)

// worker processes the items of one lane: it delivers the calls of a function to its pods, or sends the
// callbacks. It exists while there are items.
type worker struct {
	q    *Queue
	lane Lane
	ref  function.Ref
	// pacer is nil for callbacks. recallAt is when it must be asked again, or zero.
	pacer    *retryPacer
	recallAt time.Time
	// newItems is signaled when the store may have more items, and changed for any other reason. Both are
	// buffered.
	newItems, changed chan struct{}
	// These are for other goroutines: len(prefetched), the number of running calls, and refusedInRow.
	prefetchedCount atomic.Int64
	inflight        atomic.Int64
	refusedCount    atomic.Int64
	// cannotFetch is true after more than maxUnloggedFailures.
	cannotFetch atomic.Bool

	fetched  chan fetchResult
	returned chan *job
	settled  chan time.Time

	// Only the goroutine of the worker uses the fields below, except prefetcher.waiting.
	prefetcher
	// mayHaveMore is true if the store may have more items. The prefetched items have not started.
	mayHaveMore     bool
	fetching        bool
	fetchAfter      time.Time
	failedFetches   int // in a row
	prefetched      []*job
	prefetchedBytes int
	settling        int // includes batch
	batch           outcomeBatch
	delayed         dueTimes
	// refusedInRow counts consecutive refused calls. After two, no call starts before pausedUntil. lastStart is
	// when a handler last started one.
	pausedUntil  time.Time
	refusedInRow int
	lastStart    time.Time
	// loads has the receivers of callbacks, by key.
	loads map[string]*receiverLoad
}

type fetchResult struct {
	got  []Delivery
	err  error
	took time.Duration
}

func newWorker(q *Queue, lane Lane, ref function.Ref) *worker {
	return &worker{
		q: q, lane: lane, ref: ref,
		newItems: make(chan struct{}, 1), changed: make(chan struct{}, 1),
		// The buffers are so large that jobs rarely wait for this goroutine.
		fetched: make(chan fetchResult, 1), returned: make(chan *job, 64), settled: make(chan time.Time, 64),
		prefetcher: prefetcher{running: map[*job]struct{}{}}, loads: map[string]*receiverLoad{},
	}
}

func (w *worker) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	draining := w.q.fetchCtx.Done()
	if w.lane != CallbackLane {
		w.pacer = w.q.pacerOf(w.ref)
	}
	for {
		now := time.Now()
		e := w.q.cfg.Fleet.Get(w.ref)
		var changed <-chan struct{} // the function or its pods
		if e != nil {
			changed = e.Changed()
		}
		open := w.q.canDeliver(w.lane) && !w.q.isDraining()
		if open && w.lane == CallbackLane {
			w.popDueTimes(now)
			w.startCallbacks(now)
			w.fetchMoreItems(0, now)
		} else if open && e != nil {
			w.popDueTimes(now)
			var receipts []Receipt
			receipts, w.recallAt = w.pacer.releaseHeld(now, &e.Function().Spec.Retry)
			w.redeliverHeld(receipts)
			w.fetchMoreItems(w.startCalls(e, now), now)
		} else {
			for j := range w.running {
				j.withdrawFromGateway()
			}
			w.requeue(w.prefetched)
			w.prefetched, w.prefetchedBytes, w.delayed = nil, 0, nil
			if w.pacer != nil {
				w.redeliverHeld(w.pacer.releaseAllHeld(now))
			}
		}
		if len(w.batch.jobs) > 0 && !w.batch.due.After(now) {
			w.storeBatch()
		}
		w.updateCounts()
		if w.isIdle(open) && w.tryExit() {
			return
		}
		timer.Reset(w.nextWait(now))
		select {
		case <-changed:
		case <-timer.C:
		case <-w.changed:
		case <-w.newItems:
			w.mayHaveMore = true
		case got := <-w.fetched:
			w.onItemsFetched(got)
		case j := <-w.returned:
			w.onJobReturned(j)
		case at := <-w.settled:
			w.onOutcomeStored(at)
		case <-draining:
			draining = nil
		}
		w.drainReturnedJobs()
	}
}

// drainReturnedJobs receives all other jobs that have returned.
func (w *worker) drainReturnedJobs() {
	for {
		select {
		case j := <-w.returned:
			w.onJobReturned(j)
		case at := <-w.settled:
			w.onOutcomeStored(at)
		default:
			return
		}
	}
}

// isIdle reports whether the worker has nothing to do.
func (w *worker) isIdle(open bool) bool {
	if w.fetching || w.settling > 0 || len(w.running) > 0 || len(w.prefetched) > 0 {
		return false
	}
	return !open || !w.mayHaveMore && len(w.delayed) == 0 && w.recallAt.IsZero()
}

// tryExit ends the worker, unless there are new items.
func (w *worker) tryExit() (exited bool) {
	w.q.mu.Lock()
	defer w.q.mu.Unlock()
	if len(w.newItems) > 0 && !w.q.isDraining() && w.q.canDeliver(w.lane) {
		return false
	}
	delete(w.q.workers, w.lane)
	w.q.ended.Broadcast()
	return true
}

// nextWait returns how long the worker may wait for a signal.
func (w *worker) nextWait(now time.Time) time.Duration {
	wait := quotaCheckInterval
	sooner := func(at time.Time) {
		if at.After(now) {
			wait = min(wait, at.Sub(now))
		}
	}
	sooner(w.pausedUntil)
	sooner(w.fetchAfter)
	sooner(w.batch.due)
	sooner(w.recallAt)
	if len(w.delayed) > 0 {
		if !w.delayed[0].After(now) {
			return 0
		}
		sooner(w.delayed[0])
	}
	if len(w.prefetched) > 0 {
		sooner(w.prefetched[0].deliveredAt.Add(maxPrefetchWait))
	}
	return wait
}

// popDueTimes sets mayHaveMore if delayed calls are due.
func (w *worker) popDueTimes(now time.Time) {
	for len(w.delayed) > 0 && !w.delayed[0].After(now) {
		heap.Pop(&w.delayed)
		w.mayHaveMore = true
	}
}

// redeliverHeld makes the store deliver calls that the pacer has held. If that fails, they return after their delay.
func (w *worker) redeliverHeld(receipts []Receipt) {
	if len(receipts) == 0 {
		return
	}
	if err := w.q.cfg.Store.RedeliverNow(w.lane, receipts); err != nil {
		w.q.cfg.Log.Debug("held retries were not recalled, and start later", "function", w.ref.String(), "error", err)
	}
	w.q.adjustReadyCount(w.lane, len(receipts))
	w.mayHaveMore = true
}

// startCalls gives calls to the gateway, and returns how many more it may get.
func (w *worker) startCalls(e *fleet.Entry, now time.Time) (credit int) {
	w.throughput.decay(now)
	credit = w.gatewayCredit(w.q, e)
	kept := w.prefetched[:0]
	var old []*job
	for _, j := range w.prefetched {
		switch {
		case j.isCancelled() || !now.Before(j.expiry()):
			w.finishWithoutRun(j, j.decideWithoutRun)
		case credit > 0 && w.settling < maxPendingOutcomes && !w.pausedUntil.After(now):
			w.launchJob(e, j)
			credit--
		case now.Sub(j.deliveredAt) >= maxPrefetchWait:
			old = append(old, j)
		default:
			j.waited = true
			kept = append(kept, j)
			continue
		}
		w.prefetchedBytes -= len(j.m.Body)
	}
	clear(w.prefetched[len(kept):])
	w.prefetched = kept
	if len(old) > 0 {
		// The pods were busier than expected.
		w.meanTime = max(w.meanTime, longCallThreshold)
		w.requeue(old)
	}
	return credit
}

// launchJob processes a call in its own goroutine.
func (w *worker) launchJob(e *fleet.Entry, j *job) {
	w.running[j] = struct{}{}
	w.waiting.Add(1)
	j.worker, j.launched = w, time.Now()
	w.q.goroutines.Go(func() {
		var r jobDecision
		if j.isCallback() {
			r = j.sendCallback()
		} else {
			r = j.deliver(e)
		}
		j.stopCountingAsWaiting()
		if j.began && !j.isCallback() && w.waiting.Load() > 0 && j.tryStopSavingRunningState() {
			j.outcome = &r
		}
		w.returned <- j
		if j.outcome == nil {
			w.settled <- j.storeOutcome(r)
		}
	})
}

// finishWithoutRun stores the outcome of a call without running it.
func (w *worker) finishWithoutRun(j *job, rule func() jobDecision) {
	w.settling++
	w.q.goroutines.Go(func() { w.settled <- j.storeOutcome(rule()) })
}

func (w *worker) requeue(all []*job) {
	for _, j := range all {
		w.finishWithoutRun(j, func() jobDecision { return jobDecision{action: actionRequeue} })
	}
}

// onJobReturned is called when a job has returned from the gateway.
func (w *worker) onJobReturned(j *job) {
	delete(w.running, j)
	w.settling++
	now := time.Now()
	if j.outcome != nil {
		w.addToBatch(j, now)
	}
	if j.isCallback() {
		r := w.loadOf(j.receiver.key)
		r.meanTime += (j.took - r.meanTime) / 4
		return
	}
	switch {
	case j.began:
		w.addDuration(j.took)
		w.throughput.addCall(now)
		w.readsRecords = j.readRecord
		w.lastStart, w.refusedInRow = now, 0
	case j.paced: // so that many are fetched at once, and first attempts do not wait behind them
		w.throughput.addCall(now)
		w.readsRecords = true
	case !j.refused || w.lastStart.After(j.launched):
		// The call was not delivered, or only this call is refused: it was refused before, or others have
		// started meanwhile. Such calls must not delay the others.
	case !w.pausedUntil.After(now):
		// The first refusal may concern only this call.
		w.refusedInRow++
		if w.refusedInRow > 1 {
			w.pausedUntil = now.Add(j.delay)
		}
	}
	w.refusedCount.Store(int64(w.refusedInRow))
}

// onOutcomeStored is called when the outcome of a job is stored. later is the time of its next delivery.
func (w *worker) onOutcomeStored(later time.Time) {
	w.settling--
	if !later.IsZero() && w.pacer != nil {
		w.pacer.recordDelayed(later)
	}
	if !later.IsZero() && len(w.delayed) < maxTrackedDueTimes {
		heap.Push(&w.delayed, later)
	}
}

// fetchMoreItems gets more items from the store. credit is how many more calls the gateway may get.
func (w *worker) fetchMoreItems(credit int, now time.Time) {
	if !w.mayHaveMore || w.fetching || w.fetchAfter.After(now) || w.pausedUntil.After(now) || w.settling >= maxPendingOutcomes {
		return
	}
	n := 0
	if w.lane == CallbackLane {
		n = w.callbackFetchCount()
	} else {
		n = w.fetchCount(credit, len(w.prefetched), w.prefetchedBytes)
	}
	if n <= 0 || w.q.isBeingCancelled(w.lane) {
		return
	}
	w.fetching = true
	w.q.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(w.q.runCtx, fetchLongPollTimeout+storeTimeout)
		defer cancel()
		start := time.Now()
		got, err := w.q.cfg.Store.Fetch(ctx, w.lane, n, fetchLongPollTimeout)
		w.fetched <- fetchResult{got, err, time.Since(start)}
	})
}

// onItemsFetched is called with the response of the store.
func (w *worker) onItemsFetched(f fetchResult) {
	w.fetching = false
	if f.err != nil {
		w.fetchAfter = time.Now().Add(fetchRetryWait)
		w.failedFetches++
		if w.failedFetches == maxUnloggedFailures+1 {
			w.q.cfg.Log.Error("queued calls cannot be fetched from the store, and do not run until they can", "lane", string(w.lane), "error", f.err)
		}
	} else {
		if w.failedFetches > maxUnloggedFailures {
			w.q.cfg.Log.Info("queued calls can be fetched again", "lane", string(w.lane))
		}
		w.failedFetches = 0
		if len(f.got) == 0 {
			w.mayHaveMore = false
		} else { // without the wait for a new item
			w.throughput.addRoundTrip(min(f.took, time.Since(f.got[0].Item().Stored)))
		}
	}
	w.cannotFetch.Store(w.failedFetches > maxUnloggedFailures)
	for _, d := range f.got {
		w.addItem(d)
	}
	w.q.adjustReadyCount(w.lane, -len(f.got))
}

func (w *worker) addItem(d Delivery) {
	j, unreadable := w.q.newJob(d)
	switch {
	case j == nil:
	case unreadable != nil:
		w.finishWithoutRun(j, func() jobDecision { return j.undecodableDecision(unreadable) })
	default:
		w.addSize(len(d.Item().Data))
		w.prefetched = append(w.prefetched, j)
		w.prefetchedBytes += len(j.m.Body)
	}
}

func (w *worker) updateCounts() {
	w.prefetchedCount.Store(int64(len(w.prefetched)))
	w.inflight.Store(int64(len(w.running)) - w.waiting.Load())
}

// dueTimes is a heap of the times at which delayed calls are delivered again.
type dueTimes []time.Time

func (d dueTimes) Len() int           { return len(d) }
func (d dueTimes) Less(i, j int) bool { return d[i].Before(d[j]) }
func (d dueTimes) Swap(i, j int)      { d[i], d[j] = d[j], d[i] }
func (d *dueTimes) Push(x any)        { *d = append(*d, x.(time.Time)) }
func (d *dueTimes) Pop() any {
	old := *d
	last := old[len(old)-1]
	*d = old[:len(old)-1]
	return last
}
