// Package limiter protects a server from overload, by limiting how many requests run at once.
//
// A [Limiter] has a number of slots. A request takes one with [Limiter.TryAcquire], and returns it with [Limiter.Release].
// If none is free, the server can reject the request at once, while that is still cheap. With [Limiter.Acquire], a
// limited number of requests may instead wait for a slot, in order of arrival.
//
// If you do not know the right number of slots, an [AutoLimit] finds it. It tries higher and lower limits while the server
// runs, and keeps the lowest one that gives the most successful responses.
//
// [Limiter.Stats] reports the running and waiting requests, from which an autoscaler can calculate the exact mean
// concurrency between any two readings.
//
// fwatchdog uses this package for max_inflight. Its max_queue is not this package's queue, but internal/base/waitlist, which
// also knows classes of requests and fair queuing.
package limiter

import (
	"context"
	"errors"
	"math"
	"math/bits"
	"sync"
	"time"
)

var (
	// ErrFull is returned when all slots are taken and the wait queue is full.
	ErrFull = errors.New("concurrency limit reached")
	// ErrNotAllowed is returned by Try when a slot is free, but as many
	// requests run as the caller allows.
	ErrNotAllowed = errors.New("as many requests run as the caller allows")
)

// MaxLimit is the highest limit, and the number of requests that can run at
// once when there is no limit. A million goroutines with a connection each need
// about 10 GB of memory and a million descriptors.
const MaxLimit = 1<<20 - 2

// unlimited is the value of Limiter.limit when there is no limit.
const unlimited = MaxLimit + 1

// Limiter lets up to Limit requests run at once, in order of arrival. Use New.
// All methods are safe for concurrent use.
//
// Invariant: while a request waits, running >= limit. Release hands its slot to
// the first waiter without freeing it, and Resize raises the limit and starts
// waiters while it holds mu. If a slot is free, no request waits for it, so a new
// request can take it without overtaking others. No request is rejected while a
// slot is free.
type Limiter struct {
	start    time.Time // all times below are nanoseconds since then
	maxQueue int
	pool     sync.Pool // of *waiter; not global, so that each synctest bubble has its own

	// mu guards all fields below. Nothing blocks under it, and the clock is read before it is taken. A slot could be taken with one
	// compare-and-swap, but the sums over time would need further atomic operations, which together cost more than the mutex.
	// BenchmarkUncontended and BenchmarkParallel compare a Limiter with a semaphore and a channel, neither of which counts.
	mu             sync.Mutex
	running, limit int            // limit is unlimited when there is none
	now            int64          // time of the last event
	runningTime    requestTimeSum // up to now
	lastStart      int64          // when a slot was last taken, or noTimestamp
	queue          waitQueue
	waitingTime    requestTimeSum // up to queue.now
}

const noTimestamp = -1

// New returns a Limiter with limit slots and room for maxQueue waiting
// requests. A limit of 0 or less means no limit; requests are still counted. With
// a maxQueue of 0 or less, no request waits. A limit above MaxLimit is lowered to
// MaxLimit.
func New(limit, maxQueue int) *Limiter {
	l := &Limiter{start: time.Now(), maxQueue: maxQueue, limit: normalizeLimit(limit), lastStart: noTimestamp}
	l.pool.New = func() any { return &waiter{granted: make(chan struct{}, 1)} }
	return l
}

func normalizeLimit(limit int) int {
	if limit <= 0 {
		return unlimited
	}
	return min(limit, MaxLimit)
}

// Try takes a slot if one is free and fewer than maxRunning requests run. It never
// waits. It returns nil, ErrFull or ErrNotAllowed. After nil, the caller must
// call Release once, in a defer.
func (l *Limiter) Try(maxRunning int) error { return l.tryAcquireAt(l.nanosSinceStart(), maxRunning) }

// TryAt is Try for a caller that has just read the clock.
func (l *Limiter) TryAt(now time.Time, maxRunning int) error {
	return l.tryAcquireAt(int64(now.Sub(l.start)), maxRunning)
}

func (l *Limiter) tryAcquireAt(now int64, maxRunning int) error {
	l.mu.Lock()
	if l.running >= l.limit {
		l.mu.Unlock()
		return ErrFull
	}
	if l.running >= maxRunning {
		l.mu.Unlock()
		return ErrNotAllowed
	}
	l.takeSlot(now)
	l.mu.Unlock()
	return nil
}

// TryAcquire takes a slot if one is free, and reports whether it did.
func (l *Limiter) TryAcquire() bool { return l.Try(math.MaxInt) == nil }

// Acquire takes a slot and waits for one if necessary. It returns nil, ErrFull
// if the wait queue is full, or the cause of ctx if ctx ends first. If a slot is
// free, Acquire takes it even when ctx has ended. After nil, the caller must
// call Release once, in a defer.
func (l *Limiter) Acquire(ctx context.Context) error { return l.Wait(ctx, nil) }

// Release returns a slot. The first waiting request gets it. Release panics if
// no slot is taken.
func (l *Limiter) Release() { l.release(l.nanosSinceStart()) }

// ReleaseAt is Release for a caller that has just read the clock.
func (l *Limiter) ReleaseAt(now time.Time) { l.release(int64(now.Sub(l.start))) }

func (l *Limiter) release(now int64) {
	l.mu.Lock()
	if l.running == 0 {
		l.mu.Unlock()
		panic("limiter: Release without Acquire")
	}
	l.accumulateRunningTime(now)
	if l.queue.len == 0 || l.running > l.limit {
		l.running--
		l.mu.Unlock()
		return
	}
	// One request ends and another starts, so running does not change.
	l.accumulateWaitingTime()
	l.lastStart = l.now
	w := l.queue.pop()
	l.mu.Unlock()
	w.granted <- struct{}{}
}

// Met reports whether the limit is met: no slot is free. faas-middleware's
// limiter interface has this method.
func (l *Limiter) Met() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.running >= l.limit
}

// Running returns the number of running requests.
func (l *Limiter) Running() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.running
}

// Waiting returns the number of waiting requests.
func (l *Limiter) Waiting() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.len
}

// Limit returns the number of slots, 0 if there is no limit.
func (l *Limiter) Limit() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit == unlimited {
		return 0
	}
	return l.limit
}

// Resize changes the limit; 0 or less removes it. If the new limit is higher,
// waiting requests get the new slots before Resize returns. If it is lower,
// running requests continue, and none starts until fewer than limit run.
func (l *Limiter) Resize(limit int) {
	now := l.nanosSinceStart()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit = normalizeLimit(limit)
	for l.queue.len > 0 && l.running < l.limit {
		l.takeSlot(now)
		l.accumulateWaitingTime()
		l.queue.pop().granted <- struct{}{} // buffered: does not block
	}
}

// takeSlot takes a free slot. The caller holds mu.
func (l *Limiter) takeSlot(now int64) {
	l.accumulateRunningTime(now)
	l.running++
	l.lastStart = l.now
}

// nanosSinceStart returns the nanoseconds since New.
func (l *Limiter) nanosSinceStart() int64 { return int64(time.Since(l.start)) }

// Wait is Acquire for a caller that must know whether it waits, for example
// after Try has returned ErrFull. It calls waiting, unless it is nil, after the
// request has joined the wait queue and before it blocks. The slot may be
// granted while waiting runs. Wait does not call waiting if it takes a free slot
// or returns ErrFull.
func (l *Limiter) Wait(ctx context.Context, waiting func()) error {
	now := l.nanosSinceStart()
	l.mu.Lock()
	if l.running < l.limit {
		l.takeSlot(now)
		l.mu.Unlock()
		return nil
	}
	if l.queue.len >= l.maxQueue {
		l.mu.Unlock()
		return ErrFull
	}
	l.accumulateRunningTime(now)
	l.accumulateWaitingTime()
	w := l.pool.Get().(*waiter)
	l.queue.push(w)
	l.mu.Unlock()

	if waiting != nil {
		l.callWaitingHook(waiting, w)
	}
	select {
	case <-w.granted:
		l.pool.Put(w)
		return nil
	case <-ctx.Done():
		l.removeWaiter(w)
		return context.Cause(ctx)
	}
}

// callWaitingHook calls waiting for w. If waiting panics, w leaves the wait queue;
// otherwise it would be granted a slot that nobody releases.
func (l *Limiter) callWaitingHook(waiting func(), w *waiter) {
	returned := false
	defer func() {
		if !returned {
			l.removeWaiter(w)
		}
	}()
	waiting()
	returned = true
}

// removeWaiter removes w from the wait queue. If w has been granted a slot in the
// meantime, it releases the slot.
func (l *Limiter) removeWaiter(w *waiter) {
	now := l.nanosSinceStart()
	l.mu.Lock()
	queued := w.queued
	if queued {
		l.accumulateRunningTime(now)
		l.accumulateWaitingTime()
		l.queue.remove(w)
	}
	l.mu.Unlock()
	if !queued {
		<-w.granted
		l.Release()
	}
	l.pool.Put(w)
}

// waiter is a waiting request.
type waiter struct {
	granted    chan struct{} // receives one value when the waiter has a slot
	prev, next *waiter
	queued     bool
}

// waitQueue is a linked list of waiters in order of arrival. Limiter.mu guards
// it.
type waitQueue struct {
	first, last *waiter
	len         int
	now         int64 // up to which Limiter.waitingTime is integrated
}

func (q *waitQueue) push(w *waiter) {
	w.prev, w.next, w.queued = q.last, nil, true
	if q.last == nil {
		q.first = w
	} else {
		q.last.next = w
	}
	q.last = w
	q.len++
}

func (q *waitQueue) remove(w *waiter) {
	if w.prev == nil {
		q.first = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		q.last = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next, w.queued = nil, nil, false
	q.len--
}

func (q *waitQueue) pop() *waiter {
	w := q.first
	q.remove(w)
	return w
}

// Stats is a consistent snapshot of a Limiter.
type Stats struct {
	Running, Waiting int
	// RunningSeconds and WaitingSeconds are the integrals of Running and
	// Waiting since New. They never decrease. The difference between two
	// snapshots, divided by the seconds between them, is the mean.
	RunningSeconds, WaitingSeconds float64
	// LastStart is when a request last took a slot; zero if none has.
	LastStart time.Time
}

// Stats returns the current counts and integrals.
func (l *Limiter) Stats() Stats {
	now := time.Now()
	sinceStart := now.Sub(l.start)

	l.mu.Lock()
	l.accumulateRunningTime(int64(sinceStart))
	l.accumulateWaitingTime()
	running, waiting, runningTime, waitingTime, lastStart := l.running, l.queue.len, l.runningTime, l.waitingTime, l.lastStart
	l.mu.Unlock()

	s := Stats{
		Running:        running,
		Waiting:        waiting,
		RunningSeconds: runningTime.seconds(),
		WaitingSeconds: waitingTime.seconds(),
	}
	if lastStart != noTimestamp {
		// Relative to now: the wall clock may have been set since New.
		s.LastStart = now.Add(time.Duration(lastStart) - sinceStart)
	}
	return s
}

// accumulateRunningTime integrates running up to now. It is called with mu held, before
// running changes or is read.
//
// Callers read the clock before they take mu, so now may be earlier than l.now. The
// event then counts as simultaneous with the previous one. The time of an event is
// therefore always within its own call, and never before that of the previous
// event. This keeps the integral exact, monotonic and at most limit × time.
func (l *Limiter) accumulateRunningTime(now int64) {
	if now > l.now {
		l.runningTime.add(l.running, now-l.now)
		l.now = now
	}
}

// accumulateWaitingTime integrates the length of the wait queue up to l.now. It is called
// after accumulateRunningTime, before the queue changes or is read.
func (l *Limiter) accumulateWaitingTime() {
	l.waitingTime.add(l.queue.len, l.now-l.queue.now)
	l.queue.now = l.now
}

// requestTimeSum is a sum of requests × nanoseconds. 64 bits would overflow after five
// hours of a million requests.
type requestTimeSum struct{ high, low uint64 }

func (i *requestTimeSum) add(requests int, nanoseconds int64) {
	high, low := bits.Mul64(uint64(requests), uint64(nanoseconds))
	var carry uint64
	i.low, carry = bits.Add64(i.low, low, 0)
	i.high += high + carry
}

func (i requestTimeSum) seconds() float64 {
	seconds, nanoseconds := bits.Div64(i.high, i.low, uint64(time.Second))
	return float64(seconds) + float64(nanoseconds)/float64(time.Second)
}
