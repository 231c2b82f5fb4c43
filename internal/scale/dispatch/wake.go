package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// wakeTimeout limits one call of Provider.Wake.
	wakeTimeout = 10 * time.Second
	// A failed call is repeated after wakeRetry, then after twice as long each
	// time, up to wakeRetryMax. That is how long requests wait at most once the
	// provider is available again. The provider limits the total rate of its
	// writes itself.
	wakeRetry    = 100 * time.Millisecond
	wakeRetryMax = time.Second
	// replicasTimeout is how long requested replicas may take to appear in the
	// fleet before they are requested again, which changes nothing if the
	// provider has them already.
	replicasTimeout = time.Second
	// wakeWantedTime is how long a failed wake is repeated if no request waits
	// for it.
	wakeWantedTime = 10 * time.Second
	// oldPodsInterval is how often the provider is asked whether old pods have ended. It
	// sends no request while it knows of one.
	oldPodsInterval = 50 * time.Millisecond
)

// wakeState is the state of scaling a function from zero. The dispatcher's lock
// guards it.
type wakeState struct {
	// active: the goroutine scaleUp is running.
	active bool
	// err is the last error of Provider.Wake, loggedErr the last one that was
	// logged.
	err, loggedErr error
	// lastRequested is when the function was last needed, by a request or
	// otherwise. Until wantedUntil it is needed without a request that waits.
	lastRequested, wantedUntil time.Time
	// neededBy is the dependent function that needed it at lastRequested, if any.
	neededBy function.Ref
	// replicas is the number that a user has asked for, or 0. canceled: a user has asked for zero since.
	replicas int
	canceled bool

	// start is when the last wake started. podStarted and responded are whether
	// the times until then were observed.
	start                 time.Time
	podStarted, responded bool
	podStartedAt          time.Time // valid if podStarted
}

// Wake scales a function from zero, together with its dependencies, and returns
// at once.
func (r *Registry) Wake(e *fleet.Entry) {
	now := time.Now()
	d := r.For(e)
	d.keepAwake(e, function.Ref{}, now)
	r.wakeDependencies(d, e, now)
}

// ScaleLater scales a function from zero as soon as its old pods have ended, and returns at once.
// With 0 replicas it ends such a start, unless requests wait for it.
func (r *Registry) ScaleLater(e *fleet.Entry, replicas int) {
	d := r.For(e)
	d.mu.Lock()
	defer d.mu.Unlock()
	if replicas > 0 {
		d.wake.wantedUntil = time.Now().Add(wakeWantedTime)
		d.launchWake(e, time.Now())
	}
	d.wake.replicas, d.wake.canceled = replicas, replicas == 0
}

// keepAwake has the same effect on the function's replicas as a request.
func (d *Dispatcher) keepAwake(e *fleet.Entry, neededBy function.Ref, now time.Time) {
	if fn := e.Function(); fn.Hibernation.After > 0 && fn.Replicas > 0 {
		_ = d.registry.cfg.Provider.Wake(d.registry.ctx, d.ref, fn.Spec.WakeReplicas()) // it is local, and does not wait
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wake.lastRequested, d.wake.wantedUntil = now, now.Add(wakeWantedTime)
	d.startWake(e, now)
	d.wake.neededBy = neededBy
}

// startWake starts to scale the function from zero if it has no replicas, once
// for all requests. The caller holds the lock.
func (d *Dispatcher) startWake(e *fleet.Entry, now time.Time) {
	fn := e.Function()
	if fn.Replicas > 0 || fn.Fixed || fn.Spec.Stopped || e.Deleted() {
		return
	}
	d.launchWake(e, now)
}

// launchWake starts scaleUp unless it is running. The caller holds the lock.
func (d *Dispatcher) launchWake(e *fleet.Entry, now time.Time) {
	s := &d.wake
	s.lastRequested, s.neededBy, s.canceled = now, function.Ref{}, false
	if s.active {
		return
	}
	s.active, s.err, s.loggedErr, s.replicas = true, nil, nil, 0
	s.start, s.podStarted, s.responded = now, false, false
	go d.scaleUp(e)
}

// scaleUp calls the provider until the function has replicas or is no longer
// needed. It does not depend on the context of a request, because other requests may
// wait after the client of the first one has disconnected.
func (d *Dispatcher) scaleUp(e *fleet.Entry) {
	retry := wakeRetry
	for {
		d.mu.Lock()
		replicas := cmp.Or(d.wake.replicas, e.Function().Spec.WakeReplicas())
		d.mu.Unlock()
		ctx, cancel := context.WithTimeout(d.registry.ctx, wakeTimeout)
		err := d.registry.cfg.Provider.Wake(ctx, d.ref, replicas)
		cancel()
		d.recordWake(err, replicas)
		pause := retry
		if err == nil {
			pause = replicasTimeout
		} else if errors.Is(err, function.ErrOldPods) {
			pause = oldPodsInterval
		}
		if d.awaitReplicas(e, pause) {
			return
		}
		retry = min(2*retry, wakeRetryMax)
	}
}

// recordWake counts and logs a call of Provider.Wake. Repeated errors of the
// same kind are logged once.
func (d *Dispatcher) recordWake(err error, replicas int) {
	d.mu.Lock()
	now := time.Now()
	s := &d.wake
	changed := !sameProviderError(err, s.loggedErr)
	s.err = err
	if err != nil {
		s.loggedErr = err
	}
	if errors.Is(err, function.ErrOldPods) { // the start is still wanted, however long they take
		s.wantedUntil = now.Add(wakeWantedTime)
	}
	duration := now.Sub(s.start)
	d.mu.Unlock()

	log := d.registry.cfg.Log.With("function", d.ref.String())
	switch {
	case d.registry.ctx.Err() != nil:
		return
	case err == nil:
		d.registry.metrics.wakes.WithLabelValues(d.name, "done").Inc()
		d.registry.metrics.wakeScale.Observe(duration.Seconds())
		log.Info("woken", "replicas", replicas, "after", duration)
		d.registry.cfg.Provider.Event(d.ref, function.Event{Reason: function.Woken,
			Message: fmt.Sprintf("scaled from zero: %d replicas requested", replicas)})
	case errors.Is(err, function.ErrOldPods):
		if changed {
			log.Info("function starts when its old pods have ended", "cause", err)
			d.registry.cfg.Provider.Event(d.ref, function.Event{Reason: "WaitingForOldPods", Message: fmt.Sprintf(
				"%v; the function starts afterwards, because its pods share a volume or its strategy is Recreate", err)})
		}
	default:
		d.registry.metrics.wakes.WithLabelValues(d.name, "failed").Inc()
		if !changed {
			return
		}
		log.Error("function not scaled from zero; trying again", "error", err, "remedy", remedy(err))
		d.registry.cfg.Provider.Event(d.ref, function.Event{Warning: true, Reason: "NotWoken",
			Message: fmt.Sprintf("requests are waiting, but the function could not be scaled from zero: %v; %s", err, remedy(err))})
	}
}

// awaitReplicas waits until the function has replicas, but not longer than
// timeout. It reports whether the wake is finished.
func (d *Dispatcher) awaitReplicas(e *fleet.Entry, timeout time.Duration) (finished bool) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		changed := e.Changed()
		if d.finishWake(e, false) {
			return true
		}
		select {
		case <-changed:
		case <-timer.C:
			return d.finishWake(e, true)
		case <-d.registry.ctx.Done():
			return d.finishWake(e, true)
		}
	}
}

// finishWake ends the wake if the function has replicas, or is no longer needed
// after the timeout. It reports whether it did.
func (d *Dispatcher) finishWake(e *fleet.Entry, timedOut bool) (finished bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	unneeded := d.waitingRequests() == 0 && (d.wake.canceled || time.Now().After(d.wake.wantedUntil))
	// With podStarted, the function had replicas and may be at zero again.
	// After ErrOldPods, the fleet may still show the replicas of the old pods.
	started := (d.wake.podStarted || e.Function().Replicas > 0) && !errors.Is(d.wake.err, function.ErrOldPods)
	finished = started || e.Function().Spec.Stopped || e.Deleted() || d.registry.ctx.Err() != nil || timedOut && unneeded
	if finished {
		d.wake.active = false
		if d.queued() > 0 {
			d.triggerRecheck()
		}
	}
	return finished
}

// observePodStarted records how long a wake took until a pod started. The caller
// holds the lock.
func (d *Dispatcher) observePodStarted(now time.Time) {
	if s := &d.wake; !s.podStarted && !s.start.IsZero() {
		s.podStarted, s.podStartedAt = true, now
		d.registry.metrics.wakeStarted.Observe(now.Sub(s.start).Seconds())
	}
}

// Responded is called when a pod responds to a request. It records how long a wake took until the first
// response to a request that waited for it.
func (d *Dispatcher) Responded(w *Waiter) {
	if !w.coldStart {
		return
	}
	w.coldStart = false
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if s := &d.wake; s.podStarted && !s.responded {
		s.responded = true
		d.registry.metrics.wakeFirstByte.Observe(now.Sub(s.start).Seconds())
	}
}

// WaitedForWake reports whether a request that began to wait at start has waited for the function's
// scaling from zero. podStarted is when that ended, or zero if it has not.
func (d *Dispatcher) WaitedForWake(w *Waiter, start time.Time) (podStarted time.Time, waited bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := &d.wake
	switch {
	case !w.coldStart || s.start.IsZero():
		return time.Time{}, false
	case !s.podStarted:
		return time.Time{}, true
	}
	return s.podStartedAt, s.podStartedAt.After(start)
}
