package dispatch

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// ErrAtZero is why a monitor gets no slot if the function has no replicas, and a request would start it.
var ErrAtZero = errors.New("the function is scaled to zero")

// zeroNoticeTime is how much later than its pods a gateway may learn that a function is scaled to zero.
const zeroNoticeTime = 500 * time.Millisecond

func atZero(e *fleet.Entry) bool {
	fn := e.Function()
	return fn.Replicas == 0 && !fn.Fixed
}

// isRunning reports whether the function has a started pod that is not about to stop.
func isRunning(e *fleet.Entry) bool { return !atZero(e) && e.StartedPods() > 0 }

// admitMonitor is Admit for a monitor.
func (d *Dispatcher) admitMonitor(w *Waiter, ready bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	now, e := time.Now(), d.entry.Load()
	if !isRunning(e) || e.Function().Spec.Stopped {
		return d.withoutPod(e, now)
	}
	return d.place(w, e, ready, now)
}

// dismissMonitors ends the wait of all monitors if no pod runs. The caller holds the lock.
func (d *Dispatcher) dismissMonitors(e *fleet.Entry, now time.Time) {
	if d.waitingMonitors == 0 || isRunning(e) {
		return
	}
	err := d.withoutPod(e, now)
	for w := d.queue.head; w != nil; {
		next := w.next
		if w.Monitor {
			d.failQueued(w, err, now)
		}
		w = next
	}
}

// withoutPod returns the state of a function without a running pod: ErrAtZero or ErrStarting if a request can
// expect a response, otherwise an *Error. The caller holds the lock.
func (d *Dispatcher) withoutPod(e *fleet.Entry, now time.Time) error {
	fn := e.Function()
	switch {
	case e.Deleted():
		return deletedError(d.ref)
	case fn.Spec.Stopped:
		return StoppedError(d.ref)
	}
	if err := cmp.Or(d.stoppedDependency(&fn.Spec), d.startFailure(e)); err != nil {
		return err
	}
	switch {
	case atZero(e) && d.wake.active && d.wake.err != nil:
		return functionError(d.ref, ReasonNotWoken, "not scaled from zero: %s", publicReason(d.wake.err))
	case atZero(e):
		return ErrAtZero
	case fn.Fixed || !d.mayStart(e, now):
		return functionError(d.ref, ReasonNotStarted, "%s; see /system/function/%s", cmp.Or(e.StartReason(), "no replica is ready"), d.ref)
	}
	return ErrStarting
}

// mayStart reports whether a start looks normal: a pod has not crashed and is younger than the hold
// time, or nothing prevents the creation of pods.
func (d *Dispatcher) mayStart(e *fleet.Entry, now time.Time) bool {
	normal := e.Function().Reason == ""
	for _, p := range e.Pods() {
		if p.State() == fleet.Stopping {
			continue
		}
		if info := p.Info(); info.LastExit == "" && (info.Created.IsZero() || d.holdTimeLeft(e, info.Created, now) > 0) {
			return true
		}
		normal = false
	}
	return normal
}

// AtZero reports whether the function has no replicas, and a request would start it.
func (d *Dispatcher) AtZero() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.entry.Load()
	return atZero(e) && d.withoutPod(e, time.Now()) == ErrAtZero
}

// AwaitZero is AtZero for a monitor that has found no working pod. It waits briefly, because the provider may
// not have reported the scaling to zero yet.
func (d *Dispatcher) AwaitZero(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, zeroNoticeTime)
	defer cancel()
	for {
		e := d.entry.Load()
		changed := e.Changed()
		if atZero(e) || e.Function().Fixed {
			return d.AtZero()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
