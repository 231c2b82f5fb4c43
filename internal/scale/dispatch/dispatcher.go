package dispatch

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/overload"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Dispatcher assigns the requests of one function to its pods. It also holds
// the function's counters, and the state of its scaling from zero. It exists as
// long as the function does. If the function is deleted and soon created again, the
// same dispatcher continues.
//
// While requests are queued, a new one queues behind them, even if a slot is
// free. A released slot goes to the next waiter at once. Slots that become free
// in another way, for example in a new pod, are assigned by the goroutine watch,
// which runs only while requests are queued.
type Dispatcher struct {
	connections atomic.Uint64 // opened to the pods

	registry *Registry
	ref      function.Ref
	name     string // of ref, for metrics
	// entry changes only if the function is deleted and created again.
	entry atomic.Pointer[fleet.Entry]
	// buffered is the number of bytes of request bodies in memory.
	buffered atomic.Int64
	// rejected counts the requests of clients that no pod could accept.
	rejected atomic.Uint64
	// outcomes is guarded by mu.
	outcomes fleet.FailureLog

	mu        sync.Mutex // guards the fields below
	endpoints endpoints
	// queue holds the clients' requests, asyncQueue the asynchronous calls.
	queue, asyncQueue waitList
	order             overload.Order // of queue
	lastTicket        uint64
	queuedSince       time.Time // when queue was last empty
	waitClock         waitClock
	// calls is how many asynchronous calls have a slot. overtaken is how many clients have got one
	// while calls were queued, since the last call did.
	calls, overtaken int
	watching         bool // watch is running
	// recheck makes watch look for free slots. It has a buffer of one.
	recheck chan struct{}

	// running requests are at a pod, waiting ones are not: they are queued, or
	// their body is being read.
	running, waiting   meter
	requests           uint64 // total
	lastStart, lastEnd time.Time
	lastHandled        time.Time // the end of the last attempt that a handler received

	// Monitors are in none of the numbers above, except for the queue.
	runningMonitors, waitingMonitors int
	// Neither are Connections. connecting is how many requests wait to become one; they are one of waiting.
	lasting        map[*Connection]struct{}
	connecting     int
	lastDisconnect time.Time
	// Light requests are neither in running nor in waiting.
	light lightCounts

	wake         wakeState
	dependencies dependencyState
	retryBudget  retryBudget
}

// Result is what an attempt showed about its pod.
type Result int

const (
	ResultNotSent     Result = iota // the request was not sent
	ResultHandled                   // the handler received the request
	ResultRejected                  // the pod was full; the handler received nothing
	ResultDraining                  // the pod rejected the request because it is stopping
	ResultUnreachable               // the pod's address accepts no connections
	ResultBroken                    // the handler received the request, and the connection broke
	ResultAtLimit                   // ResultRejected by a pod that does not report when it has a free slot again
)

func newDispatcher(r *Registry, e *fleet.Entry) *Dispatcher {
	d := &Dispatcher{registry: r, ref: e.Function().Ref, name: e.Function().Ref.String(), recheck: make(chan struct{}, 1)}
	d.lasting = map[*Connection]struct{}{}
	d.entry.Store(e)
	return d
}

// Name returns NAME.NAMESPACE of the function.
func (d *Dispatcher) Name() string { return d.name }

// Ref returns the function.
func (d *Dispatcher) Ref() function.Ref { return d.ref }

// Admit registers a new request, and starts to scale the function and its dependencies
// from zero if necessary. If the request is ready to be sent, and a slot is free, it gets
// the slot. Otherwise it counts as waiting, and the caller must call Wait or Cancel.
// The error is an *Error, or for a monitor also ErrAtZero or ErrStarting.
func (d *Dispatcher) Admit(w *Waiter, ready bool) error {
	if w.Monitor {
		return d.admitMonitor(w, ready)
	}
	now, err := d.startRequest(w, ready)
	d.keepDependenciesAwake(d.entry.Load(), now)
	return err
}

// startRequest also returns the time.
func (d *Dispatcher) startRequest(w *Waiter, ready bool) (time.Time, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	e := d.entry.Load()
	if err := d.checkStopped(e); err != nil {
		return now, err
	}
	d.requests++
	d.lastStart = now
	d.retryBudget.addRequest(now)
	d.startWake(e, now)
	return now, d.place(w, e, ready, now)
}

// place gives a new request a slot, or counts it as waiting. The caller holds the lock.
func (d *Dispatcher) place(w *Waiter, e *fleet.Entry, ready bool, now time.Time) error {
	d.lastTicket++
	w.ticket, w.arrived, w.hold = d.lastTicket, now, d.holdTime(e)
	w.listed = w.isIn(e.Light())
	if w.listed && !w.Monitor {
		d.light.total++
	}
	p := d.selectFor(w, e, now)
	if ready && p != nil {
		d.assign(w, p, now)
		return nil
	}
	// A queue full of jobs does not keep out a light request whose body is still to be read.
	exempt := w.listed && !w.Monitor && p != nil && d.light.waiting < light.MaxRunning
	if !exempt && d.held() >= d.registry.cfg.HoldRequests && !d.overflowOldest(e, now) {
		return functionError(d.ref, ReasonHoldRequests, "too many requests are waiting already (%d)", d.held())
	}
	w.coldStart = !d.endpoints.anyStarted
	d.startWaiting(w, now)
	return nil
}

// held returns how many requests wait, including monitors.
func (d *Dispatcher) held() int { return d.waitingRequests() + d.waitingMonitors }

func (d *Dispatcher) waitingRequests() int {
	return d.waiting.n + d.light.waiting + max(0, d.connecting-1)
}

func (d *Dispatcher) startWaiting(w *Waiter, now time.Time) {
	w.waitsLight = w.listed && !d.exceedsLight(w, now)
	d.countWaiting(w, 1, now)
}

func (d *Dispatcher) stopWaiting(w *Waiter, now time.Time) { d.countWaiting(w, -1, now) }

func (d *Dispatcher) countWaiting(w *Waiter, n int, now time.Time) {
	w.waiting = n > 0
	switch {
	case w.Monitor:
		d.waitingMonitors += n
	case w.waitsLight:
		d.light.waiting += n
	case w.willConnect:
		d.waiting.add(min(1, d.connecting+n)-min(1, d.connecting), now)
		d.connecting += n
	default:
		d.waiting.add(n, now)
	}
}

// Wait blocks until the request has a slot. A request that a pod rejected keeps
// its position in the queue. The error is that of ctx, ErrStarting, ErrAtZero, or an *Error.
func (d *Dispatcher) Wait(ctx context.Context, w *Waiter) error {
	if w.ready == nil {
		w.ready = make(chan struct{}, 1)
	}
	if !d.enqueue(w) {
		return w.err
	}
	var impatient <-chan time.Time
	if w.Impatient {
		impatient = time.Tick(patience)
	}
	for {
		select {
		case <-w.ready:
			return w.err
		case <-impatient:
			d.leaveIfStarting(w)
		case <-ctx.Done():
			d.Cancel(w)
			return ctx.Err()
		}
	}
}

// enqueue queues the request, or assigns it a free slot and returns false.
func (d *Dispatcher) enqueue(w *Waiter) (queued bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	e := d.entry.Load()
	d.classifyQueue(e.Light(), now)
	w.listed = w.isIn(d.light.list)
	if !e.Deleted() {
		if p := d.selectFor(w, e, now); p != nil {
			if w.waiting {
				d.stopWaiting(w, now)
			}
			d.assign(w, p, now)
			return false
		}
	}
	if !w.waiting {
		d.startWaiting(w, now)
	}
	if d.queued() == 0 {
		d.waitClock = waitClock{cause: d.waitCause(e), since: now}
	}
	d.waitClock.addTo(w, -1, now)
	w.queued, w.err = true, nil
	if w.listed {
		d.light.queued++
	}
	if d.queue.n == 0 {
		d.queuedSince = now
	}
	first := d.queueOf(w).insert(w)
	w.notifyPlaced(false)
	switch {
	case !d.watching:
		d.watching = true
		go d.watch()
		if d.endpoints.anyStarted && d.registry.cfg.Trigger != nil && !w.Monitor {
			d.registry.cfg.Trigger(d.ref)
		}
	case first, w.Monitor, w.listed && d.light.queued == 1:
		d.triggerRecheck()
	}
	return true
}

// Cancel ends the wait of a request. If the request was assigned a slot at the
// same moment, the slot is released.
func (d *Dispatcher) Cancel(w *Waiter) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	switch {
	case w.queued:
		if w.isClient() {
			d.order.LeftQueue(now)
		}
		d.dequeue(w, now)
	case w.waiting:
		d.stopWaiting(w, now)
	case w.endpoint != nil:
		d.releaseLocked(w, ResultNotSent, now)
	}
}

// Release gives the slot back, or ends the Connection that has replaced it. It must be called once for each assigned slot.
func (d *Dispatcher) Release(w *Waiter, result Result) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.connection != nil {
		d.disconnect(w.connection, time.Now())
		return
	}
	d.releaseLocked(w, result, time.Now())
}

func (d *Dispatcher) releaseLocked(w *Waiter, result Result, now time.Time) {
	p := w.endpoint
	w.endpoint = nil
	if w.light {
		d.releaseLight(w, p, result, now)
		return
	}
	if w.Monitor {
		p.monitors--
		d.runningMonitors--
	} else {
		p.running.add(-1, now)
		d.running.add(-1, now)
	}
	if w.Async {
		d.calls--
		p.calls--
	}
	if !w.Monitor && (result == ResultHandled || result == ResultBroken) {
		p.handled++
		d.lastHandled = now
	}
	d.noteUse(w, result, now)
	p.recordResult(result, now)
	if p.removed {
		p.closeConnections()
		return
	}
	d.yield(p, result, now)
	d.assignFreed(p, now)
}

// Done counts a finished request other than a monitor or a Connection. rejected is whether it was a client's, and no pod could accept it.
func (d *Dispatcher) Done(rejected bool) {
	if rejected {
		d.rejected.Add(1)
	}
	d.mu.Lock()
	d.lastEnd = time.Now()
	d.mu.Unlock()
}

// assign gives the request a slot in an endpoint, unless it is light there.
func (d *Dispatcher) assign(w *Waiter, p *endpoint, now time.Time) {
	w.endpoint, w.pod, w.to, w.err = p, p.pod, p.destination(w.Port, &d.connections), nil
	w.assigned = now
	w.light = w.listed && d.isLightIn(w, p, now)
	if w.light {
		d.countLight(w, p, 1, now)
		return
	}
	p.addRequest(w, now)
	if w.Monitor {
		d.runningMonitors++
	} else {
		d.running.add(1, now)
	}
	if w.Async {
		d.calls++
		p.calls++
	}
	d.countTurn(w)
	w.notifyPlaced(true)
}

// switchInterval is how often WaitOther looks for a free slot.
const switchInterval = 10 * time.Millisecond

// WaitOther waits for a free slot in another pod than the request's last one. It returns false if the
// function has no other pod, if there is no free slot within the hold time, or if ctx is done.
func (d *Dispatcher) WaitOther(ctx context.Context, w *Waiter) bool {
	defer d.entry.Load().AwaitSlot()()
	for !d.assignOther(w) {
		e := d.entry.Load()
		if max(len(e.Pods()), e.Function().Replicas) < 2 || time.Now().After(w.Deadline()) {
			return false
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(switchInterval):
		}
	}
	return true
}

// assignOther gives the request a free slot in the least loaded pod other than its last one.
// It returns false if there is none.
func (d *Dispatcher) assignOther(w *Waiter) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	now, e := time.Now(), d.entry.Load()
	if p, _ := d.lightEndpoint(w, e, w.pod, now); w.listed && p != nil {
		d.assign(w, p, now)
		return true
	}
	d.endpoints.update(e)
	c := d.criteria(e, now)
	var best *endpoint
	for _, p := range d.endpoints.all {
		free := keyOf(p.pod) != keyOf(w.pod) && d.endpoints.availability(p, &c) != unavailable
		if free && (best == nil || p.load() < best.load()) {
			best = p
		}
	}
	if best == nil {
		return false
	}
	d.assign(w, best, now)
	return true
}

// assignQueued is assign for a queued request.
func (d *Dispatcher) assignQueued(w *Waiter, p *endpoint, now time.Time) {
	d.dequeue(w, now)
	d.assign(w, p, now)
	w.ready <- struct{}{}
}

// assignFreed assigns the free slots of an endpoint to queued requests.
func (d *Dispatcher) assignFreed(p *endpoint, now time.Time) {
	e := d.entry.Load()
	if d.queued() == 0 || e.Deleted() || e.Function().Paused {
		return
	}
	if !d.dependencies.ready(d, e) {
		d.triggerRecheck() // monitors need no dependencies
		return
	}
	p.followLimit(now)
	c := d.criteria(e, now)
	for w := d.nextFor(p, &c); w != nil; w = d.nextFor(p, &c) {
		d.assignQueued(w, p, now)
	}
}

// failQueued ends the wait of a queued request with an error.
func (d *Dispatcher) failQueued(w *Waiter, err error, now time.Time) {
	d.dequeue(w, now)
	w.err = err
	w.ready <- struct{}{}
}

func (d *Dispatcher) dequeue(w *Waiter, now time.Time) {
	w.queued = false
	if w.listed {
		d.light.queued--
	}
	d.waitClock.addTo(w, 1, now)
	d.queueOf(w).remove(w)
	d.stopWaiting(w, now)
	if d.queued() == 0 && d.watching {
		d.triggerRecheck()
	}
}

// refresh updates the list of pods, and reports whether the dispatcher can be
// removed.
func (d *Dispatcher) refresh() (unused bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.entry.Load()
	d.endpoints.update(e)
	return e.Deleted() && d.running.n+d.light.running+d.runningMonitors+len(d.lasting)+d.held() == 0 && !d.watching && !d.wake.active
}

// close closes idle connections. If the function was deleted or the gateway
// closed, queued requests are rejected.
func (d *Dispatcher) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.triggerRecheck()
	for _, p := range d.endpoints.all {
		p.stopReuse()
	}
}
