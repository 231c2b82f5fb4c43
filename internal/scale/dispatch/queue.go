package dispatch

import (
	"cmp"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// recheckInterval is how often watch looks for free slots without being
// notified: a change of the number of gateways, which changes the shares of the
// pods, is not signaled.
const recheckInterval = time.Second

// watch assigns slots until no request is queued.
func (d *Dispatcher) watch() {
	timer := time.NewTimer(recheckInterval)
	defer timer.Stop()
	awaited := d.entry.Load()
	done := awaited.AwaitSlot()
	defer func() { done() }()
	for {
		e := d.entry.Load()
		if e != awaited {
			done()
			awaited, done = e, e.AwaitSlot()
		}
		changed := e.Changed()
		next, dependencyChanged, more := d.serveQueue(e)
		if !more {
			return
		}
		if d.Load().Waiting > 0 { // not only monitors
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
// reports whether requests are still queued. In that case it must be called again
// when next has passed, or when dependencyChanged is closed, which may be nil.
func (d *Dispatcher) serveQueue(e *fleet.Entry) (next time.Duration, dependencyChanged <-chan struct{}, more bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.dismissMonitors(e, now)
	d.assignLight(e, now)
	d.assignAll(e, now)
	if d.queued() == 0 {
		d.watching = false
		return 0, nil, false
	}
	d.waitClock.set(d.waitCause(e), now)
	if d.waitingRequests() > 0 { // not only monitors
		d.startWake(e, now)
	}
	next = d.endpoints.recheckAfter
	if d.light.queued > 0 {
		next = min(next, lightPause)
	}
	for _, q := range []*waitList{&d.queue, &d.asyncQueue} {
		if q.n > 0 && d.timeLeft(q.head, e, now) > 0 {
			next = min(next, d.timeLeft(q.head, e, now))
		}
	}
	return max(next, time.Millisecond), d.dependencies.changed, true
}

// assignAll assigns all free slots, in the order of the queues.
func (d *Dispatcher) assignAll(e *fleet.Entry, now time.Time) {
	for {
		first, second := d.firstWaiters()
		switch {
		case first == nil:
			return
		case d.serveFirst(first, e, now):
		case second == nil || !d.serveFirst(second, e, now):
			return
		}
	}
}

// serveFirst ends the wait of the first request of a queue if there is a free
// slot, or if it is pointless to wait any longer.
func (d *Dispatcher) serveFirst(w *Waiter, e *fleet.Entry, now time.Time) (done bool) {
	switch {
	case d.registry.ctx.Err() != nil:
		d.failQueued(w, errShuttingDown, now)
	case e.Deleted() && d.entry.Load() == e:
		d.failQueued(w, deletedError(d.ref), now)
	default:
		if err := d.checkStopped(e); err != nil {
			d.failQueued(w, err, now)
			return true
		}
		p := d.selectEndpoint(e, now, d.classOf(w))
		d.noteStart(w, e, now)
		switch {
		case p != nil:
			d.assignQueued(d.whoseTurn(w, now), p, now)
		case w.Monitor && !isRunning(e):
			d.failQueued(w, d.withoutPod(e, now), now)
		case d.mustHandBack(w, e, now):
			d.failQueued(w, functionError(d.ref, ReasonShare, "other instances of weir may have free slots in its replicas"), now)
		case w.Async && w.pod == nil && e.StartedPods() > 0:
			return false // no pod has rejected the call, so the hold timeout does not apply
		case d.timeLeft(w, e, now) <= 0:
			if !d.overflow(w, e, now) {
				d.failQueued(w, d.timeoutError(e), now)
			}
		case w.Async:
			return false // no client waits, and the call runs as soon as a failing function is fixed
		default:
			err := d.checkFailing(e, now)
			if err == nil {
				return false
			}
			d.failQueued(w, err, now)
		}
	}
	return true
}

// noteStart records the end of a cold start that w has waited for.
func (d *Dispatcher) noteStart(w *Waiter, e *fleet.Entry, now time.Time) {
	// With 0 replicas the started pod is one that has not stopped yet.
	if w.coldStart && d.endpoints.anyStarted && e.Function().Replicas > 0 {
		d.observePodStarted(now)
	}
}

// holdTime returns how long the function's requests wait for a slot.
func (d *Dispatcher) holdTime(e *fleet.Entry) time.Duration {
	return cmp.Or(e.Function().Spec.HoldTimeout, d.registry.cfg.HoldTime)
}

// timeLeft returns how much longer a queued request may wait. It uses the present hold time, so that
// requests time out in the order of their queue even if the setting changes.
func (d *Dispatcher) timeLeft(w *Waiter, e *fleet.Entry, now time.Time) time.Duration {
	return d.holdTimeLeft(e, w.arrived, now)
}

// holdTimeLeft returns the rest of a hold time that has begun at start, or at Function.HoldFrom if that is later.
func (d *Dispatcher) holdTimeLeft(e *fleet.Entry, start, now time.Time) time.Duration {
	for _, other := range d.awaitedDependencies(e) {
		start = latest(start, other.HoldFrom)
	}
	return d.holdTime(e) - min(now.Sub(start), now.Sub(e.Function().HoldFrom))
}

// triggerRecheck makes watch look for free slots now.
func (d *Dispatcher) triggerRecheck() {
	select {
	case d.recheck <- struct{}{}:
	default:
	}
}
