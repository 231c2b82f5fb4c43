package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// wakeTimeout limits one call of Provider.Wake.
	wakeTimeout = 10 * time.Second
	// A failed call is repeated after wakeRetryDelay, then after twice as long each
	// time, up to maxWakeRetryDelay. That is how long requests wait at most once the
	// provider is available again. The provider limits the total rate of its
	// writes itself.
	wakeRetryDelay    = 100 * time.Millisecond
	maxWakeRetryDelay = time.Second
	// replicasAppearTimeout is how long requested replicas may take to appear in the
	// fleet before they are requested again, which changes nothing if the
	// provider has them already.
	replicasAppearTimeout = time.Second
	// wakeRetryWindow is how long a failed wake is repeated if no request waits
	// for it.
	wakeRetryWindow = 10 * time.Second
	// oldPodsPollInterval is how often the provider is asked whether old pods have ended. It
	// sends no request while it knows of one.
	oldPodsPollInterval = 50 * time.Millisecond
)

// waker scales one function from zero.
type waker struct {
	ref      function.Ref
	ctx      context.Context
	provider Provider
	log      *slog.Logger
	metrics  *wakeMetrics
	// waiting returns how many requests wait, and onFinish is called when a wake ends. Both are called with mu locked.
	waiting  func() int
	onFinish func()

	mu *sync.Mutex // the dispatcher's; guards the fields below
	// active: the goroutine scaleUp is running.
	active bool
	// err is the last error of Provider.Wake, loggedErr the last one that was
	// logged.
	err, loggedErr error
	// lastRequested is when the function was last needed, by a request or
	// otherwise. Until wantedUntil the function is needed without a request that waits.
	lastRequested, wantedUntil time.Time
	// neededBy is the dependent function that needed this one at lastRequested, if any.
	neededBy function.Ref
	// replicas is the number that a user has asked for, or 0. canceled: a user has asked for zero since.
	replicas int
	canceled bool

	// start is when the last wake started. podStarted and responded are whether
	// the metrics have recorded its first started pod and its first response.
	start                 time.Time
	podStarted, responded bool
	podStartedAt          time.Time // valid if podStarted
}

// Wake scales a function from zero, together with its dependencies, and returns
// at once.
func (r *Registry) Wake(e *fleet.Entry) {
	now := time.Now()
	d := r.DispatcherFor(e)
	d.waker.keepAwake(e, function.Ref{}, now)
	r.wakeDependencies(d, e, now)
}

// ScaleAfterOldPodsExit scales a function from zero as soon as its old pods have ended, and returns at once.
// With 0 replicas it ends such a start, unless requests wait for it.
func (r *Registry) ScaleAfterOldPodsExit(e *fleet.Entry, replicas int) {
	d := r.DispatcherFor(e)
	d.mu.Lock()
	defer d.mu.Unlock()
	if replicas > 0 {
		d.waker.wantedUntil = time.Now().Add(wakeRetryWindow)
		d.waker.launchWake(e, time.Now())
	}
	d.waker.replicas, d.waker.canceled = replicas, replicas == 0
}

// keepAwake has the same effect on the function's replicas as a request.
func (s *waker) keepAwake(e *fleet.Entry, neededBy function.Ref, now time.Time) {
	if fn := e.Function(); fn.Hibernation.After > 0 && fn.Replicas > 0 {
		_ = s.provider.Wake(s.ctx, s.ref, fn.Spec.ReplicasOnWake()) // only the local provider hibernates, and its Wake does not wait
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastRequested, s.wantedUntil = now, now.Add(wakeRetryWindow)
	s.startWake(e, now)
	s.neededBy = neededBy
}

// startWake starts to scale the function from zero if it has no replicas, once
// for all requests. The caller holds the lock.
func (s *waker) startWake(e *fleet.Entry, now time.Time) {
	fn := e.Function()
	if fn.Replicas > 0 || fn.Fixed || fn.Spec.Stopped || e.Deleted() {
		return
	}
	s.launchWake(e, now)
}

// launchWake starts scaleUp unless it is running. The caller holds the lock.
func (s *waker) launchWake(e *fleet.Entry, now time.Time) {
	s.lastRequested, s.neededBy, s.canceled = now, function.Ref{}, false
	if s.active {
		return
	}
	s.active, s.err, s.loggedErr, s.replicas = true, nil, nil, 0
	s.start, s.podStarted, s.responded = now, false, false
	go s.scaleUp(e)
}

// scaleUp calls the provider until the function has replicas or is no longer
// needed. It does not depend on the context of a request, because other requests may
// wait after the client of the first one has disconnected.
func (s *waker) scaleUp(e *fleet.Entry) {
	retry := wakeRetryDelay
	for {
		s.mu.Lock()
		replicas := cmp.Or(s.replicas, e.Function().Spec.ReplicasOnWake())
		s.mu.Unlock()
		ctx, cancel := context.WithTimeout(s.ctx, wakeTimeout)
		err := s.provider.Wake(ctx, s.ref, replicas)
		cancel()
		s.recordWake(err, replicas)
		pause := retry
		if err == nil {
			pause = replicasAppearTimeout
		} else if errors.Is(err, function.ErrOldPodsRunning) {
			pause = oldPodsPollInterval
		}
		if s.awaitReplicas(e, pause) {
			return
		}
		retry = min(2*retry, maxWakeRetryDelay)
	}
}

// recordWake counts and logs a call of Provider.Wake. Repeated errors of the
// same kind are logged once.
func (s *waker) recordWake(err error, replicas int) {
	s.mu.Lock()
	now := time.Now()
	changed := !sameProviderError(err, s.loggedErr)
	s.err = err
	if err != nil {
		s.loggedErr = err
	}
	if errors.Is(err, function.ErrOldPodsRunning) { // the start is still wanted, however long the old pods take
		s.wantedUntil = now.Add(wakeRetryWindow)
	}
	duration := now.Sub(s.start)
	s.mu.Unlock()

	log := s.log.With("function", s.ref.String())
	switch {
	case s.ctx.Err() != nil:
		return
	case err == nil:
		s.metrics.wakes.WithLabelValues(s.ref.String(), "done").Inc()
		s.metrics.wakeScale.Observe(duration.Seconds())
		log.Info("woken", "replicas", replicas, "after", duration)
		s.provider.Event(s.ref, function.Event{Reason: function.ReasonWoken,
			Message: fmt.Sprintf("scaled from zero: %d replicas requested", replicas)})
	case errors.Is(err, function.ErrOldPodsRunning):
		if changed {
			log.Info("function starts when its old pods have ended", "cause", err)
			s.provider.Event(s.ref, function.Event{Reason: "WaitingForOldPods", Message: fmt.Sprintf(
				"%v; the function starts afterwards, because its pods share a volume or its strategy is Recreate", err)})
		}
	default:
		s.metrics.wakes.WithLabelValues(s.ref.String(), "failed").Inc()
		if !changed {
			return
		}
		log.Error("function not scaled from zero; trying again", "error", err, "remedy", remedy(err))
		s.provider.Event(s.ref, function.Event{Warning: true, Reason: "NotWoken",
			Message: fmt.Sprintf("requests are waiting, but the function could not be scaled from zero: %v; %s", err, remedy(err))})
	}
}

// awaitReplicas waits until the function has replicas, but not longer than
// timeout. It reports whether the wake is finished.
func (s *waker) awaitReplicas(e *fleet.Entry, timeout time.Duration) (finished bool) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		changed := e.Changed()
		if s.finishWake(e, false) {
			return true
		}
		select {
		case <-changed:
		case <-timer.C:
			return s.finishWake(e, true)
		case <-s.ctx.Done():
			return s.finishWake(e, true)
		}
	}
}

// finishWake ends the wake if the function has replicas, or is no longer needed
// after the timeout. It reports whether it did.
func (s *waker) finishWake(e *fleet.Entry, timedOut bool) (finished bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unneeded := s.waiting() == 0 && (s.canceled || time.Now().After(s.wantedUntil))
	// With podStarted, the function had replicas and may be at zero again.
	// After ErrOldPodsRunning, the fleet may still show the replicas of the old pods.
	started := (s.podStarted || e.Function().Replicas > 0) && !errors.Is(s.err, function.ErrOldPodsRunning)
	finished = started || e.Function().Spec.Stopped || e.Deleted() || s.ctx.Err() != nil || timedOut && unneeded
	if finished {
		s.active = false
		s.onFinish()
	}
	return finished
}

// observePodStarted records how long a wake took until a pod started. The caller
// holds the lock.
func (s *waker) observePodStarted(now time.Time) {
	if !s.podStarted && !s.start.IsZero() {
		s.podStarted, s.podStartedAt = true, now
		s.metrics.wakeStarted.Observe(now.Sub(s.start).Seconds())
	}
}

// RecordColdStartResponse is called when a pod responds to a request. It records how long a wake took until the first
// response to a request that waited for it.
func (d *Dispatcher) RecordColdStartResponse(w *Waiter) {
	if !w.coldStart {
		return
	}
	w.coldStart = false
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if s := &d.waker; s.podStarted && !s.responded {
		s.responded = true
		d.registry.metrics.wakeFirstByte.Observe(now.Sub(s.start).Seconds())
	}
}

// WaitedForWake reports whether a request that began to wait at start has waited for the function's
// scaling from zero. podStarted is when that ended, or zero if it has not.
func (d *Dispatcher) WaitedForWake(w *Waiter, start time.Time) (podStarted time.Time, waited bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := &d.waker
	switch {
	case !w.coldStart || s.start.IsZero():
		return time.Time{}, false
	case !s.podStarted:
		return time.Time{}, true
	}
	return s.podStartedAt, s.podStartedAt.After(start)
}
