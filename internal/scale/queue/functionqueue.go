package queue

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/concurrency"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// functionQueue has all that this instance knows about one lane: the calls of a function, or the callbacks. It lasts as long as the
// function or one of its items exists. Its worker runs only while there is something to do.
type functionQueue struct {
	q    *Queue
	lane storage.Lane
	ref  function.Ref // zero for callbacks
	// pacer slows the retries during a rate limit or an outage. Callbacks do not use it.
	pacer *retry.Pacer
	// starts enforces weir/async-rate. It outlives the worker, so that the rate also applies to calls that arrive one by
	// one.
	starts startRate
	// concurrency limits the calls of a function without weir/async-concurrency.
	concurrency concurrency.Controller
	memory      *laneMemory
	deadLetters deadLetterWatch
	// newItems is signaled when the store may have more items, and changed for any other reason to wake the worker.
	newItems, changed chan struct{}

	// These count the jobs in each phase. A fetched job has not been launched yet. A launched job is in the gateway, and
	// also counts as waiting until it has a slot. A job is settling while its outcome is being stored.
	fetched, launched, waiting, settling atomic.Int64
	// inSlot counts the jobs that have a slot. It can be less than launched minus waiting while jobs are being requeued.
	inSlot atomic.Int64
	// inSlotElsewhere is the sum of inSlot that the other instances have last reported.
	inSlotElsewhere atomic.Int64
	// awaitingSpace counts the jobs that have their outcome, but cannot end until the store has space for their callbacks.
	awaitingSpace atomic.Int64
	// inTransit is how many extra calls may be launched, to make up for those that count as waiting while they read their
	// records.
	inTransit atomic.Int64
	// refusedInRow counts consecutive calls that no handler has started.
	refusedInRow atomic.Int64
	// ranAt is when a call last ran in any instance, in Unix milliseconds. Until that is known, it is when f was created.
	ranAt         latestTime
	ranAtLastPoll atomic.Bool
	// cannotFetch is true after more than maxUnloggedFailures.
	cannotFetch atomic.Bool
	// isWithheld is true while the lane has Backlog.Withheld items.
	isWithheld atomic.Bool
	// delivered is the last known Backlog.Delivered.
	delivered atomic.Int64

	mu                sync.Mutex // is locked after that of the Queue
	working, sweeping bool
	// ready is the last known number of calls that are ready in the store.
	ready int
	// refusedUntil ends the pause after refused calls.
	refusedUntil time.Time
	// notifiedAt is when the other instances were last told of new items, and sweepAt when the oldest may have expired.
	notifiedAt, sweepAt time.Time
	completions         completionRate
	// retries and progress are those of all instances.
	retries  RetryStats
	progress Progress
}

// queueOf returns the queue of a lane, and creates it if necessary.
func (q *Queue) queueOf(lane storage.Lane) *functionQueue {
	q.mu.Lock()
	defer q.mu.Unlock()
	f := q.queues[lane]
	if f == nil {
		f = &functionQueue{q: q, lane: lane, newItems: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
		f.ref, _ = storage.RefOf(lane)
		f.memory = newLaneMemory(q.cfg.Memory, lane)
		f.pacer = retry.NewPacer(q.cfg.Log.With("function", f.ref.String()))
		f.ranAt.raise(time.Now().UnixMilli())
		q.queues[lane] = f
	}
	return f
}

func (q *Queue) allQueues() []*functionQueue {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Collect(maps.Values(q.queues))
}

// entry returns the function, or nil.
func (f *functionQueue) entry() *fleet.Entry { return f.q.cfg.Fleet.Get(f.ref) }

// canDeliver reports whether the function exists. Callbacks can always be delivered.
func (f *functionQueue) canDeliver() bool { return f.lane == storage.CallbackLane || f.entry() != nil }

// isInCharge reports whether this instance does the work for a function that only one instance should do.
func (f *functionQueue) isInCharge() bool {
	rank, instances := f.q.instanceRank()
	return fleet.InstanceQuota(1, rank, instances, f.ref.String()) > 0
}

// running counts the calls of this instance that have a slot in a pod.
func (f *functionQueue) running() int { return int(f.inSlot.Load()) }

// addReady changes the number of calls that are ready in the store.
func (f *functionQueue) addReady(by int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ready = max(0, f.ready+by)
}

// readyCount returns how many calls are ready to run, without those that wait in the gateway.
func (f *functionQueue) readyCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ready + int(f.fetched.Load())
}

// observe updates f with the lane's backlog in the store, and starts the worker or an expiry sweep if one is needed.
func (f *functionQueue) observe(b storage.Backlog) {
	f.isWithheld.Store(b.Withheld > 0)
	f.delivered.Store(int64(b.Delivered))
	f.mu.Lock()
	ready := max(0, b.Items-b.Delivered-b.Withheld)
	f.ready = ready
	if b.Items == 0 {
		f.sweepAt, f.completions = time.Time{}, completionRate{}
	}
	f.mu.Unlock()
	if b.Items == 0 {
		f.pacer.ForgetHeld()
		f.concurrency.EndBatch()
		f.memory.endBatch()
		f.removeIfUnused()
		return
	}
	if ready > 0 {
		f.wake(true)
	}
	f.sweepExpiredIfDue()
}

func (f *functionQueue) removeIfUnused() {
	if f.canDeliver() {
		return
	}
	f.q.mu.Lock()
	defer f.q.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.working && !f.sweeping && f.progress.Dead == 0 {
		delete(f.q.queues, f.lane)
	}
}

// wake wakes the worker. newItems means that the store may have more items. In that case, a worker is started if none
// runs.
func (f *functionQueue) wake(newItems bool) {
	if !newItems {
		signal(f.changed)
	} else if f.canDeliver() {
		signal(f.newItems) // first, so that a worker which is about to exit sees it
		f.startOnce(&f.working, func() { newWorker(f).run() })
	}
}

// startOnce sets a flag of f and starts a goroutine that fetches items, unless the flag is set or no more may be fetched.
func (f *functionQueue) startOnce(flag *bool, run func()) {
	q := f.q
	q.mu.Lock()
	defer q.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !*flag && q.running.Load() && !q.isDraining() && q.queues[f.lane] == f {
		*flag = true
		q.fetchers.Go(run)
	}
}

// tryEndWork is called by an idle worker. It returns false if there are new items.
func (f *functionQueue) tryEndWork() (ended bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.working = len(f.newItems) > 0 && !f.q.isDraining() && f.canDeliver()
	if !f.working {
		f.refusedUntil = time.Time{}
		f.refusedInRow.Store(0)
		f.cannotFetch.Store(false)
	}
	return !f.working
}

// announceItem wakes the worker, and notifies the other instances.
func (f *functionQueue) announceItem() {
	now := time.Now()
	_, instances := f.q.instanceRank()
	f.mu.Lock()
	notify := instances > 1 && now.Sub(f.notifiedAt) >= notifyInterval
	if notify {
		f.notifiedAt = now
	}
	f.mu.Unlock()
	f.wake(true)
	if notify {
		// The others read the backlogs once a second anyway.
		_ = f.q.cfg.Store.Notify(append([]byte{notifyBacklog}, f.lane...))
	}
}

// signal fills a channel with a buffer of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
