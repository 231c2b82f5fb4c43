package dispatch

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// ErrAtZero is why a health check gets no slot if the function has no replicas, and a request would start it.
var ErrAtZero = errors.New("the function is scaled to zero")

// scaleToZeroLag is how much later than its pods a gateway may learn that a function is scaled to zero.
const scaleToZeroLag = 500 * time.Millisecond

func atZero(e *fleet.Entry) bool {
	fn := e.Function()
	return fn.Replicas == 0 && !fn.Fixed
}

// isRunning reports whether the function has a started pod that is not about to stop.
func isRunning(e *fleet.Entry) bool { return !atZero(e) && e.StartedPodCount() > 0 }

func (d *Dispatcher) admitHealthCheck(w *Waiter, ready bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	now, e := time.Now(), d.entry.Load()
	if !isRunning(e) || e.Function().Spec.Stopped {
		return d.policy.errorWithoutPod(e, now)
	}
	return d.assignOrMarkWaiting(w, e, ready, now)
}

// releaseHealthChecksAtZero ends the wait of all health checks if no pod runs. The caller holds the lock.
func (d *Dispatcher) releaseHealthChecksAtZero(e *fleet.Entry, now time.Time) {
	if d.counts.healthChecks.waiting == 0 || isRunning(e) {
		return
	}
	err := d.policy.errorWithoutPod(e, now)
	for w := range d.queues.clients.All {
		if w.Kind == KindHealthCheck {
			d.failQueued(w, err, now)
		}
	}
}

// AtZero reports whether the function has no replicas, and a request would start it.
func (d *Dispatcher) AtZero() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.entry.Load()
	return atZero(e) && d.policy.errorWithoutPod(e, time.Now()) == ErrAtZero
}

// AwaitScaleToZero is AtZero for a health check that has found no working pod. It waits briefly, because the provider may
// not have reported the scaling to zero yet.
func (d *Dispatcher) AwaitScaleToZero(ctx context.Context) (isAtZero bool) {
	ctx, cancel := context.WithTimeout(ctx, scaleToZeroLag)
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
