package dispatch

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/overload"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Dispatcher assigns the requests of one function to its pods. It has the lock, and connects
// parts that each have one job and no pointer to the Dispatcher. A dispatcher exists as
// long as the function does. If the function is deleted and soon created again, the
// same dispatcher continues.
//
// While requests are queued, a new one queues behind them, even if a slot is free. A released slot goes to the next waiter
// at once. Slots that become free in another way, for example in a new pod, are assigned by the goroutine runQueueLoop,
// which runs only while requests are queued.
type Dispatcher struct {
	Memory MemoryAccounts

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

	mu           sync.Mutex // guards the fields below
	queues       waitQueues
	counts       requestCounts
	callTimes    callTimes
	endpoints    endpoints
	sessions     sessionRouter
	dependencies dependencyTracker
	waker        waker
	policy       waitPolicy
	retryBudget  retryBudget
	watching     bool // runQueueLoop is running
	// recheck makes runQueueLoop look for free slots. It has a buffer of one.
	recheck chan struct{}
}

// AttemptResult is what an attempt showed about its pod.
type AttemptResult int

const (
	ResultNotSent          AttemptResult = iota // the request was not sent
	ResultHandled                               // the handler received the request
	ResultRejected                              // the pod was full; the handler received nothing
	ResultDraining                              // the pod rejected the request because it is stopping
	ResultUnreachable                           // the pod's address accepts no connections
	ResultConnectionBroken                      // the handler received the request, and the connection broke
	ResultAtLimit                               // ResultRejected by a pod that does not report when it has a free slot again
	ResultRestarting                            // the pod rejected the request because its handler restarts, or has failed to
)

func newDispatcher(r *Registry, e *fleet.Entry) *Dispatcher {
	d := &Dispatcher{registry: r, ref: e.Function().Ref, name: e.Function().Ref.String(), recheck: make(chan struct{}, 1)}
	d.Memory = newMemoryAccounts(r.cfg.Memory)
	d.counts.connections = map[*LongLivedConnection]struct{}{}
	d.queues.init(&d.counts.running)
	d.dependencies = dependencyTracker{ref: d.ref, fleet: r.cfg.Fleet, ignores: r.ignoresDependency}
	d.endpoints = endpoints{share: r.cfg.Share, dependencies: &d.dependencies}
	d.sessions = sessionRouter{endpoints: &d.endpoints}
	d.waker = waker{ref: d.ref, ctx: r.ctx, provider: r.cfg.Provider, log: r.cfg.Log, metrics: &r.metrics.wakeMetrics,
		mu: &d.mu, waiting: d.counts.waitingRequests, onFinish: d.recheckIfQueued}
	d.policy = waitPolicy{ref: d.ref, defaultHold: r.cfg.HoldTime, dependencies: &d.dependencies, waker: &d.waker}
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
// The error is an *Error, or for a health check also ErrAtZero or ErrStarting.
func (d *Dispatcher) Admit(w *Waiter, ready bool) error {
	if w.Kind == KindHealthCheck {
		return d.admitHealthCheck(w, ready)
	}
	now, err := d.startRequest(w, ready)
	d.keepDependenciesAwake(d.entry.Load(), now)
	return err
}

// startRequest is the part of Admit that needs the lock. It returns when the request arrived.
func (d *Dispatcher) startRequest(w *Waiter, ready bool) (arrivedAt time.Time, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	e := d.entry.Load()
	if err := d.policy.checkStopped(e); err != nil {
		return now, err
	}
	d.counts.requests++
	d.counts.lastStart = now
	d.retryBudget.addRequest(now)
	d.waker.startWake(e, now)
	return now, d.assignOrMarkWaiting(w, e, ready, now)
}

// assignOrMarkWaiting gives a new request a slot, or counts it as waiting. The caller holds the lock.
func (d *Dispatcher) assignOrMarkWaiting(w *Waiter, e *fleet.Entry, ready bool, now time.Time) error {
	w.ticket, w.arrived, w.hold = d.queues.nextTicket(), now, d.policy.holdTimeout(e)
	w.listed, w.client = w.matchesLightList(e.LightRequests()), w.fairQueueClient(e.FairQueueKey())
	if w.listed && w.Kind != KindHealthCheck {
		d.counts.light.total++
	}
	d.pin(w, e, now)
	p := d.endpointForNewRequest(w, e, now)
	if ready && p != nil {
		d.assign(w, p, now)
		return nil
	}
	// A queue full of jobs does not keep out a light request whose body is still to be read.
	exempt := w.listed && w.Kind != KindHealthCheck && p != nil && d.counts.light.waiting < light.MaxConcurrent
	if !exempt && d.counts.waitingWithHealthChecks() >= d.registry.cfg.HoldRequests && !d.overflowOldestToPodQueue(e, now) && !d.evictForFairness(w, ready, now) {
		return functionError(d.ref, ReasonTooManyWaiting, "too many requests are waiting already (%d)", d.counts.waitingWithHealthChecks())
	}
	w.coldStart = !d.endpoints.anyStarted
	d.startWaiting(w, now)
	return nil
}

// startWaiting counts a request as waiting, or updates how a waiting one is counted.
func (d *Dispatcher) startWaiting(w *Waiter, now time.Time) {
	switch {
	case w.listed && !d.endpoints.noPodAcceptsLightRequest(w, d.entry.Load(), now):
		d.counts.setState(w, stateWaitingSlotless, now)
	case w.willConnect:
		d.counts.setState(w, stateWaitingLongLived, now)
	default:
		d.counts.setState(w, stateWaitingForSlot, now)
	}
}

// endpointForNewRequest returns the endpoint for a request that is not queued, or nil if it must wait.
func (d *Dispatcher) endpointForNewRequest(w *Waiter, e *fleet.Entry, now time.Time) *endpoint {
	if w.listed && d.endpoints.firstServing(e, d.queues.classOf(w)) != nil {
		if p, _ := d.endpoints.chooseForLightRequest(w, e, now); p != nil {
			return p
		}
	}
	if !d.queues.isNext(w, d.dependencies.hasWaiters()) {
		return nil
	}
	return d.endpointWithSlotFor(w, e, now)
}

// endpointWithSlotFor returns an endpoint with a slot that w may take, or nil.
func (d *Dispatcher) endpointWithSlotFor(w *Waiter, e *fleet.Entry, now time.Time) *endpoint {
	class := d.queues.classOf(w)
	var p *endpoint
	if w.Session.Enabled || w.Kind == KindAsyncCall && e.Function().Spec.Sessions > 0 {
		p = d.sessions.choose(w, e, now, class)
	} else {
		p = d.endpoints.choose(e, now, class)
	}
	if p != nil && !w.mayUse(p) {
		p = d.endpoints.chooseOtherPod(w, e, now)
	}
	if !d.endpoints.health.mayHaveFailing {
		return p
	}
	if p == nil {
		return d.endpoints.chooseEjectedForTrial(w, e, now, class, urgencyWouldWait)
	}
	return cmp.Or(d.endpoints.chooseEjectedForTrial(w, e, now, class, urgencyHasOtherSlot), p)
}

// clientCheckInterval is the time between two calls of Waiter.CheckClient.
const clientCheckInterval = 500 * time.Millisecond

// Wait blocks until the request has a slot. A request that a pod rejected keeps
// its position in the queue. The error is that of ctx, ErrStarting, ErrAtZero, or an *Error.
func (d *Dispatcher) Wait(ctx context.Context, w *Waiter) error {
	if w.ready == nil {
		w.ready = make(chan struct{}, 1)
	}
	if !d.enqueue(w) {
		return w.err
	}
	var impatient, clientCheck <-chan time.Time
	if w.Kind == KindBrowserPage && !w.retrying {
		impatient = time.Tick(startingPageDelay)
	}
	if w.CheckClient != nil {
		clientCheck = time.Tick(clientCheckInterval)
	}
	for {
		select {
		case <-w.ready:
			return w.err
		case <-impatient:
			d.dequeueIfStarting(w)
		case <-clientCheck:
			w.CheckClient()
		case <-ctx.Done():
			d.markIfLeftDuringStart(w)
			d.Cancel(w)
			return ctx.Err()
		}
	}
}

// enqueue queues the request, or returns false with a free slot or with w.err.
func (d *Dispatcher) enqueue(w *Waiter) (queued bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	e := d.entry.Load()
	d.reclassifyQueuedRequests(e, now)
	w.listed, w.client = w.matchesLightList(d.queues.lightList), w.fairQueueClient(d.queues.fairQueue)
	d.pin(w, e, now)
	if !e.Deleted() {
		if p := d.endpointForNewRequest(w, e, now); p != nil {
			d.assign(w, p, now)
			return false
		}
	}
	if w.lacksOtherPod(e) {
		w.err = errNoOtherPod
		return false
	}
	if !w.state.isWaiting() {
		d.startWaiting(w, now)
	}
	w.err = nil
	first := d.queues.add(w, causeOfWait(e, d.dependencies.hasWaiters()), now)
	w.notifyHasSlot(false)
	switch {
	case !d.watching:
		d.watching = true
		go d.runQueueLoop()
		if d.endpoints.anyStarted && d.registry.cfg.Trigger != nil && w.Kind != KindHealthCheck {
			d.registry.cfg.Trigger(d.ref)
		}
	case first, w.Kind == KindHealthCheck, w.listed && d.queues.listed == 1:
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
	case w.isQueued():
		if d.queues.recordCanceled(w, now) {
			d.logOverload()
		}
		d.dequeue(w, now)
	case w.state.isWaiting():
		d.counts.setState(w, stateUncounted, now)
	case w.endpoint != nil:
		d.releaseLocked(w, ResultNotSent, now)
	}
}

// Release gives the slot back, or ends the LongLivedConnection that has replaced it. It must be called once for each
// assigned slot.
func (d *Dispatcher) Release(w *Waiter, result AttemptResult) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.connection != nil {
		if w.Session.Enabled {
			w.connection.endpoint.sessions.count(w, -1, time.Now())
		}
		d.counts.disconnect(w.connection, d.entry.Load(), time.Now())
		return
	}
	d.releaseLocked(w, result, time.Now())
}

func (d *Dispatcher) releaseLocked(w *Waiter, result AttemptResult, now time.Time) {
	p, hadSlot := w.endpoint, w.state == stateRunningInSlot
	w.endpoint = nil
	if w.Kind != KindHealthCheck && (result == ResultHandled || result == ResultConnectionBroken) {
		p.handled++
		d.counts.lastHandled = now
	}
	if w.Kind == KindAsyncCall {
		d.callTimes.end(w, now)
	}
	d.recordOutcome(w, p, now)
	p.release(w, result, now)
	d.counts.setState(w, stateUncounted, now)
	if !hadSlot {
		d.assignLightRequests(d.entry.Load(), now)
		return
	}
	if d.queues.recordSlotReleased(w, result, now) {
		d.logOverload()
	}
	if p.removed {
		return
	}
	if d.endpoints.offerSlotToOtherGateways(p, result, d.queues.clientsQueuedFor(now), now) {
		d.triggerRecheck()
	}
	d.assignFreedSlots(p, now)
}

func (d *Dispatcher) logOverload() {
	go d.registry.cfg.Log.Warn(overload.LIFOLogMessage, "function", d.name) // the log may block
}

// CountFinished counts a finished request other than a health check or a long-lived connection. rejected is true for a
// client's request that no pod could accept.
func (d *Dispatcher) CountFinished(rejected bool) {
	if rejected {
		d.rejected.Add(1)
	}
	d.mu.Lock()
	d.counts.lastEnd = time.Now()
	d.mu.Unlock()
}

// assign gives the request a slot in an endpoint, unless that pod accepts it as a light request.
func (d *Dispatcher) assign(w *Waiter, p *endpoint, now time.Time) {
	w.endpoint, w.pod, w.to, w.err = p, p.pod, p.destination(w.Port, &d.connections), nil
	w.assigned, w.podTag = now, p.sessions.tag
	if w.listed && d.endpoints.needsNoSlot(w, p, now) {
		d.counts.setState(w, stateRunningSlotless, now)
		p.addInFlight(w, 1, now)
		return
	}
	d.counts.setState(w, stateRunningInSlot, now)
	p.addRequest(w, now)
	if w.Kind == KindAsyncCall {
		d.callTimes.begin(w)
	}
	w.trial = outlierDetector(d.endpoints.all).isEjected(p)
	if w.trial {
		p.health.streak.postponeTrial(&d.endpoints.health, now)
	} else {
		d.endpoints.health.lastStart = now
	}
	d.queues.recordSlotTaken(w)
	w.notifyHasSlot(true)
}

// assignQueued is assign for a queued request.
func (d *Dispatcher) assignQueued(w *Waiter, p *endpoint, now time.Time) {
	d.dequeue(w, now)
	d.assign(w, p, now)
	w.ready <- struct{}{}
}

// assignFreedSlots assigns the free slots of an endpoint to queued requests.
func (d *Dispatcher) assignFreedSlots(p *endpoint, now time.Time) {
	e := d.entry.Load()
	if d.queues.len() == 0 || e.Deleted() || e.Function().Paused {
		return
	}
	if !d.dependencies.ready(e) {
		d.triggerRecheck() // health checks need no dependencies
		return
	}
	p.refreshLimit(now)
	c := d.endpoints.criteria(e, now)
	freeFor := func(class slotClass) bool {
		c.class = class
		return d.endpoints.availability(p, &c) != slotUnavailable
	}
	for w := d.queues.nextWaiterFor(p, freeFor, now); w != nil; w = d.queues.nextWaiterFor(p, freeFor, now) {
		d.assignQueued(w, p, now)
	}
}

// failQueued ends the wait of a queued request with an error.
func (d *Dispatcher) failQueued(w *Waiter, err error, now time.Time) {
	d.queues.recordFailed(w, err, now)
	d.dequeue(w, now)
	w.err = err
	w.ready <- struct{}{}
}

func (d *Dispatcher) dequeue(w *Waiter, now time.Time) {
	d.queues.remove(w, now)
	d.counts.setState(w, stateUncounted, now)
	if d.queues.len() == 0 && d.watching {
		d.triggerRecheck()
	}
}

// refreshEndpoints updates the list of pods, and reports whether the dispatcher can be
// removed.
func (d *Dispatcher) refreshEndpoints() (unused bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.entry.Load()
	d.endpoints.update(e)
	return e.Deleted() && d.counts.inProgress()+d.counts.healthChecks.running+d.counts.healthChecks.waiting == 0 && !d.watching && !d.waker.active
}

// close closes idle connections. If the function was deleted or the gateway
// closed, queued requests are rejected.
func (d *Dispatcher) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.triggerRecheck()
	for _, p := range d.endpoints.all {
		p.stopConnectionReuse()
	}
}
