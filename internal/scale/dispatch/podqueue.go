package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// A request in a pod's queue (max_queue) cannot move to a new pod. So while more pods can come, requests wait
// in the gateway, and the queues take only the requests that the gateway cannot hold any longer.

// canScaleUp reports whether requests that wait in the gateway can bring the function more started pods. Another
// autoscaler sees only the requests in the pods.
func canScaleUp(e *fleet.Entry) bool {
	fn := e.Function()
	if fn.Fixed || fn.ExternallyScaled {
		return false
	}
	most := max(fn.Spec.Max, fn.Replicas)
	return len(e.Pods()) < most || e.StartedPodCount() < most
}

// avoidsPodQueues is canScaleUp, but counts the pods at most once for each choice.
func (c *selectionCriteria) avoidsPodQueues() bool {
	if !c.growthKnown {
		c.grows, c.growthKnown = canScaleUp(c.entry), true
	}
	return c.grows
}

// overflowToPodQueue moves a client's queued request to the shortest queue of a pod, and reports whether the request has moved.
// A request moves only once, so that the wait ends if the pod rejects the request. A retry stays, because it must not
// return to its last pod.
func (d *Dispatcher) overflowToPodQueue(w *Waiter, e *fleet.Entry, now time.Time) (moved bool) {
	if !w.isClient() || w.overflowed || w.retrying || w.isBound() || !canScaleUp(e) {
		return false
	}
	c := d.endpoints.criteria(e, now)
	d.endpoints.update(e)
	p := d.endpoints.shortestQueue(&c)
	if p == nil || !d.dependencies.ready(e) {
		return false
	}
	w.overflowed = true
	d.assignQueued(w, p, now)
	return true
}

// overflowOldestToPodQueue applies overflowToPodQueue to the oldest request, so that one more can wait. It reports whether
// a request has moved.
func (d *Dispatcher) overflowOldestToPodQueue(e *fleet.Entry, now time.Time) (moved bool) {
	for w := range d.queues.clients.All {
		if w.Kind != KindHealthCheck && !w.overflowed && !w.retrying {
			return d.overflowToPodQueue(w, e, now)
		}
	}
	return false
}

// shortestQueue returns the least loaded endpoint whose queue is not full, or nil. The pod may lack
// resources, because its queue also waits for resources.
func (ps *endpoints) shortestQueue(c *selectionCriteria) (best *endpoint) {
	for _, p := range ps.all {
		if p.pod.State() != fleet.PodStarted || p.pod.Status().MaxQueue == 0 || p.healthChecks > 0 || p.pod.IsDeprioritized() || outlierDetector(ps.all).isEjected(p) {
			continue
		}
		_, accepted := c.limits(p)
		if p.load() < accepted && (best == nil || p.load() < best.load()) {
			best = p
		}
	}
	return best
}

// WantsPodToRejectForRequeue reports whether the pod of w, although it has a queue, should reject the request if its
// resource guards hold it for long. The gateway then queues the request again.
func (d *Dispatcher) WantsPodToRejectForRequeue(w *Waiter) bool {
	return w.pod.Status().MaxQueue > 0 && !w.overflowed && !w.isBound() && canScaleUp(d.entry.Load())
}

// HasOtherPod reports whether the pod of w should reject the request for requeueing if it would wait for a restart of the handler.
func (w *Waiter) HasOtherPod() bool {
	return w.Port == 0 && !w.overflowed && !w.isBound() && w.pod.MayRequeue()
}

// Direct clients or other gateways may have taken a slot that seems free. Then the pod rejects the request, and weir requeues it.
const (
	// minPodQueueTime is not 0, because a pod may free a slot a moment after its response has arrived.
	minPodQueueTime = 20 * time.Millisecond
	// maxRequeueAge is enough for a quick new pod. An older request stays in a queue: the slots may never be left free.
	maxRequeueAge = 4 * time.Second
	// requeuePenaltyTime is how long after its pause a pod that has rejected a request for requeueing is the last choice.
	requeuePenaltyTime = time.Second
)

// MaxPodQueueTime returns how long a client's request should wait in a pod that is to reject it for requeueing, or 0 for no limit. The time
// grows with the request's age, so that the request is soon served by a queue that moves.
func (w *Waiter) MaxPodQueueTime() time.Duration {
	age := time.Since(w.arrived)
	if !w.isClient() || age >= min(maxRequeueAge, w.hold/2) {
		return 0
	}
	return max(minPodQueueTime, age/2)
}

// limitRefreshInterval is how often max_inflight=auto can change a pod's limit.
const limitRefreshInterval = 100 * time.Millisecond

// refreshLimit has the pod probed again while requests wait for it. A pod with an empty queue never reports that it is
// full, so it would otherwise be probed too rarely to get more requests when max_inflight=auto tries a higher limit.
func (p *endpoint) refreshLimit(now time.Time) {
	if s := p.pod.Status(); s.MaxQueue > 0 && s.HasFreeSlot && now.Sub(p.limitChecked) >= limitRefreshInterval {
		p.limitChecked = now
		p.pod.Recheck()
	}
}
