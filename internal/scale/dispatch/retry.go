package dispatch

import (
	"context"
	"errors"

	"github.com/weir-run/weir/internal/scale/fleet"
)

var errNoOtherPod = errors.New("the function has no other replica")

// WaitForOtherPod is Wait for a slot in another pod than the request's last one. The request keeps its position in the queue,
// and later requests pass it only for that last pod. The result is false if the function has no other pod, or if Wait fails.
func (d *Dispatcher) WaitForOtherPod(ctx context.Context, w *Waiter) (gotSlot bool) {
	if w.isBound() { // no other pod has its session
		return false
	}
	w.retrying = true
	err := d.Wait(ctx, w)
	w.retrying = false
	return err == nil
}

// lacksOtherPod reports whether the request is a retry for which no pod can be expected.
func (w *Waiter) lacksOtherPod(e *fleet.Entry) bool {
	return w.retrying && max(len(e.Pods()), e.Function().Replicas) < 2
}
