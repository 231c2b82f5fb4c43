package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// recheckInterval is how often runQueueLoop looks for free slots without being notified: a change of the number of
// gateways, which changes the shares of the pods, is not signaled.
const recheckInterval = time.Second

// runQueueLoop assigns slots until no request is queued.
func (d *Dispatcher) runQueueLoop() {
	timer := time.NewTimer(recheckInterval)
	defer timer.Stop()
	awaited := d.entry.Load()
	done := awaited.RegisterSlotWaiter()
	defer func() { done() }()
	for {
		e := d.entry.Load()
		if e != awaited {
			done()
			awaited, done = e, e.RegisterSlotWaiter()
		}
		changed := e.Changed()
		next, dependencyChanged, more := d.serveQueue(e)
		if !more {
			return
		}
		if d.Load().Waiting > 0 { // not only health checks
			d.keepDependenciesAwake(e, time.Now())
		}
		timer.Reset(next)
		select {
		case <-changed:
		case <-dependencyChanged:
		case <-d.recheck:
		case <-timer.C:
		case <-d.registry.ctx.Done():
		}
	}
}

// serveQueue assigns free slots, and rejects requests that have waited too long. more
// reports whether requests are still queued. In that case serveQueue must be called again
// when next has passed, or when dependencyChanged is closed, which may be nil.
func (d *Dispatcher) serveQueue(e *fleet.Entry) (next time.Duration, dependencyChanged <-chan struct{}, more bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.endpoints.recheckAfter = recheckInterval
	d.repinQueuedRequests(e, now)
	d.releaseHealthChecksAtZero(e, now)
	d.assignLightRequests(e, now)
	for d.serveNext(e, now) {
	}
	if d.queues.len() == 0 {
		d.watching = false
		return 0, nil, false
	}
	d.queues.clock.switchCause(causeOfWait(e, d.dependencies.hasWaiters()), now)
	if d.counts.waitingRequests() > 0 { // not only health checks
		d.waker.startWake(e, now)
	}
	next = d.endpoints.recheckAfter
	if d.queues.listed > 0 {
		next = min(next, lightRejectionBackoff)
	}
	for w := range d.queues.heads {
		if left := d.policy.timeLeft(w, e, now); left > 0 {
			next = min(next, left)
		}
	}
	return max(next, time.Millisecond), d.dependencies.changed, true
}

// serveNext ends the wait of one request, in the order of the queues. It returns false if all must go on waiting.
func (d *Dispatcher) serveNext(e *fleet.Entry, now time.Time) (endedOneWait bool) {
	for w := range d.queues.heads {
		if d.assignOrFailHead(w, e, now) {
			return true
		}
	}
	return false
}

// assignOrFailHead ends the wait of the first request of a queue if there is a free
// slot, or if it is pointless to wait any longer.
func (d *Dispatcher) assignOrFailHead(w *Waiter, e *fleet.Entry, now time.Time) (done bool) {
	switch {
	case d.registry.ctx.Err() != nil:
		d.failQueued(w, errShuttingDown, now)
	case e.Deleted() && d.entry.Load() == e:
		d.failQueued(w, deletedError(d.ref), now)
	default:
		if err := d.policy.checkStopped(e); err != nil {
			d.failQueued(w, err, now)
			return true
		}
		p := d.endpointWithSlotFor(w, e, now)
		d.recordColdStart(w, e, now)
		switch {
		case p != nil:
			d.assignQueued(d.queues.fairWaiterFor(w, p, now), p, now)
		case w.lacksOtherPod(e):
			d.failQueued(w, errNoOtherPod, now)
		case w.Kind == KindHealthCheck && !isRunning(e):
			d.failQueued(w, d.policy.errorWithoutPod(e, now), now)
		case d.endpoints.mustRequeue(w, e, now):
			d.failQueued(w, functionError(d.ref, ReasonNoAsyncQuota, "other instances of weir may have free slots in its replicas"), now)
		case w.Kind == KindAsyncCall && w.pod == nil && e.StartedPodCount() > 0:
			return false // no pod has rejected the call, so the hold timeout does not apply
		case d.policy.timeLeft(w, e, now) <= 0:
			if !d.overflowToPodQueue(w, e, now) && !d.tryEjectedPod(w, e, now) {
				d.failQueued(w, d.policy.timeoutError(w, e, d.endpoints.anyStarted), now)
			}
		case w.Kind == KindAsyncCall:
			return false // no client waits, and the call runs as soon as a failing function is fixed
		default:
			err := d.policy.checkFailing(e, d.counts.lastHandled, now)
			if err == nil {
				return false
			}
			d.failQueued(w, err, now)
		}
	}
	return true
}

// recordColdStart records the end of a cold start that w has waited for.
func (d *Dispatcher) recordColdStart(w *Waiter, e *fleet.Entry, now time.Time) {
	// With 0 replicas the started pod is one that has not stopped yet.
	if w.coldStart && d.endpoints.anyStarted && e.Function().Replicas > 0 {
		d.waker.observePodStarted(now)
	}
}

// triggerRecheck makes runQueueLoop look for free slots now.
func (d *Dispatcher) triggerRecheck() {
	select {
	case d.recheck <- struct{}{}:
	default:
	}
}

// recheckIfQueued is triggerRecheck if requests are queued. The caller holds the lock.
func (d *Dispatcher) recheckIfQueued() {
	if d.queues.len() > 0 {
		d.triggerRecheck()
	}
}
