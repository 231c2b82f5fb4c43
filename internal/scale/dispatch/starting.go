package dispatch

import (
	"errors"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// ErrStarting is why a health check, or a request of KindBrowserPage, gets no slot while the function starts.
var ErrStarting = errors.New("the function is starting")

// startingPageDelay is how long a request of KindBrowserPage waits for a start. Browsers see no page during quick starts.
const startingPageDelay = 1500 * time.Millisecond

// dequeueIfStarting ends the wait of a request for the first pod or a dependency, but not a wait for a slot.
// The start goes on without the request.
func (d *Dispatcher) dequeueIfStarting(w *Waiter) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.isQueued() && d.isStarting() {
		now := time.Now()
		d.waker.wantedUntil = now.Add(wakeRetryWindow)
		d.failQueued(w, ErrStarting, now)
	}
}

// isStarting reports whether requests wait for the first pod or a dependency. The caller holds the lock.
func (d *Dispatcher) isStarting() bool {
	return !isRunning(d.entry.Load()) || d.dependencies.hasWaiters()
}

// markIfLeftDuringStart sets Waiter.LeftDuringStart for a request whose context has ended while it waits.
func (d *Dispatcher) markIfLeftDuringStart(w *Waiter) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w.LeftDuringStart = d.isStarting()
}

// StartStatus is what a function's start waits for. Clients may see all of it.
type StartStatus struct {
	// Dependency is the function that is waited for, if it is not this one.
	Dependency function.Ref
	// Failure is why that function cannot start, or "".
	Failure string
	// Reason has the provider's reasons why pods have not started, such as Unschedulable.
	Reason string
	// NotWoken is why the provider has not added a replica, or "".
	NotWoken string
	// HasPod: a pod exists, and is not stopping.
	HasPod bool
}

// StartStatus returns what the function's start waits for.
func (d *Dispatcher) StartStatus() StartStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.entry.Load()
	s := StartStatus{Failure: startFailureOf(e), Reason: e.NotStartedReason()}
	if s.Failure != "" {
		return s
	}
	if ref, failure := d.dependencies.firstFailing(e); failure != "" {
		return StartStatus{Dependency: ref, Failure: failure}
	}
	if d.dependencies.hasWaiters() {
		return StartStatus{Dependency: d.dependencies.pending}
	}
	if atZero(e) && d.waker.err != nil && !errors.Is(d.waker.err, function.ErrOldPodsRunning) {
		s.NotWoken = publicReason(d.waker.err)
	}
	for _, p := range e.Function().Pods {
		s.HasPod = s.HasPod || !p.Stopping
	}
	return s
}
