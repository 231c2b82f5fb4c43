package dispatch

import (
	"math/rand/v2"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Pods that run at most binPackingLimit requests at once are filled one after the
// other, so that the others stay idle and can be removed.
const binPackingLimit = 3

type selectionCriteria struct {
	spec           *function.Spec
	rank, gateways int
	now            time.Time
	class          slotClass
	trial          bool // an ejected pod may be available

	// These are for avoidsPodQueues.
	entry              *fleet.Entry
	grows, growthKnown bool
}

// gatewayRank returns this gateway's rank and the number of gateways, within their valid ranges.
func (ps *endpoints) gatewayRank() (rank, gateways int) {
	rank, gateways = ps.share()
	gateways = max(1, gateways)
	return min(max(0, rank), gateways-1), gateways
}

func (ps *endpoints) criteria(e *fleet.Entry, now time.Time) selectionCriteria {
	rank, gateways := ps.gatewayRank()
	return selectionCriteria{spec: &e.Function().Spec, rank: rank, gateways: gateways, now: now, entry: e}
}

// limits returns this gateway's share of the requests that a pod runs at once, and how
// many it may send, including those that the pod queues. 0 is no limit.
func (c *selectionCriteria) limits(p *endpoint) (running, accepted int) {
	status := p.pod.Status()
	if status.Kind != fleet.KindWatchdog {
		limit := p.pod.ConcurrencyLimit()
		if limit <= 0 {
			return 0, 0
		}
		// A rejection by most other programs looks like a response, so the shares must not
		// exceed its limit, unless there are more gateways than slots.
		running = max(1, c.gatewayQuota(p, limit))
		return running, running
	}
	if status.MaxInflight <= 0 {
		return 0, 0
	}
	// Other gateways may not use their shares, so each may try all slots. Each uses only its share of the pod's queue.
	accepted = max(status.MaxInflight, perGatewayLimit(status.MaxInflight+max(0, status.MaxQueue), c.gateways))
	return perGatewayLimit(status.MaxInflight, c.gateways), accepted
}

// perGatewayLimit returns one gateway's share of a limit. It is rounded up, so that
// each gateway can use each pod; a fwatchdog rejects what exceeds its limit.
func perGatewayLimit(limit, gateways int) int {
	return (limit + gateways - 1) / gateways
}

// availability is whether a pod can take one more request. A higher one is preferred.
type availability int

const (
	slotUnavailable   availability = iota
	slotInPodQueue                 // the request would wait in the pod, or the pod reports that it is full
	slotInDrainingPod              // the request would run at once, but in a pod that is to stop
	slotBeyondQuota                // the request would run at once, unless other gateways use their shares
	slotAvailable                  // the request would run at once
)

func (ps *endpoints) availability(p *endpoint, c *selectionCriteria) availability {
	if p.pod.State() != fleet.PodStarted || p.pod.Info().Superseded {
		return slotUnavailable
	}
	status, n := p.pod.Status(), p.load()
	if status.LacksResources || c.class != classPinned && (p.pod.IsDeprioritized() || !c.trial && outlierDetector(ps.all).isEjected(p)) {
		return slotUnavailable
	}
	limit := ps.currentLimitOf(p, status.HasFreeSlot, c.now)
	if c.class == classAsyncCall || c.class == classPrioritizedAsyncCall {
		switch share := c.asyncQuota(p); {
		case p.calls >= c.oomQuota(p):
			return slotUnavailable
		case n < min(limit, share):
			return slotAvailable
		case c.class == classAsyncCall || p.calls >= share:
			return slotUnavailable
		}
	}
	running, accepted := c.limits(p)
	if c.class == classHealthCheck || p.healthChecks > 0 {
		accepted = min(accepted, p.pod.ConcurrencyLimit()) // fwatchdog has extra slots for health checks, so its queue would not keep the limit
	}
	switch {
	case n >= limit, accepted > 0 && n >= accepted:
		return slotUnavailable
	case status.MaxQueue > 0 && running > 0 && n >= status.MaxInflight && c.class != classPinned && c.avoidsPodQueues():
		return slotUnavailable // beyond the whole limit, because other gateways may not use their shares
	case !status.HasFreeSlot, running > 0 && n >= max(running, status.MaxInflight):
		return slotInPodQueue
	case status.MaxQueue > 0 && p.atLimit && c.now.Sub(p.nextAttempt) < requeuePenaltyTime:
		return slotInPodQueue
	case p.pod.Info().Draining:
		return slotInDrainingPod
	case running > 0 && n >= running:
		return slotBeyondQuota
	}
	return slotAvailable
}

// currentLimitOf returns the pod's limitAfterRejection, or that of its offer. It reduces recheckAfter to the time
// after which the limit may rise.
func (ps *endpoints) currentLimitOf(p *endpoint, hasFreeSlot bool, now time.Time) (maxInFlight int) {
	limit := p.limitAfterRejection(hasFreeSlot, now)
	switch {
	case p.limited && !p.full:
		ps.recheckAfter = min(ps.recheckAfter, rampUpInterval)
	case p.limited && p.load() >= limit:
		ps.recheckAfter = min(ps.recheckAfter, p.nextAttempt.Sub(now))
	}
	if now.Before(p.offer.end) {
		ps.recheckAfter = min(ps.recheckAfter, p.offer.end.Sub(now))
		return min(limit, p.offer.keep)
	}
	return limit
}

// choose returns the endpoint for one more request, or nil if there is none:
//   - without a limit on the pods, the less loaded of two random ones,
//     but for a call in pods with a CPU limit the least loaded, because the queue may allow only two for each,
//   - with a limit up to binPackingLimit, the first with a free slot,
//   - otherwise the next one with a free slot, in turn.
//
// Slots of this gateway's share come first.
// If no slot is free, a client's request may wait in a pod once no more pods can come; an asynchronous call
// may not, unless it is due.
func (ps *endpoints) choose(e *fleet.Entry, now time.Time, class slotClass) *endpoint {
	ps.recheckAfter = recheckInterval
	first := ps.firstServing(e, class)
	if first == nil {
		return nil
	}
	c := ps.criteria(e, now)
	c.class = class
	switch running, _ := c.limits(first); {
	case running == 0 && first.pod.Info().Processors > 0 && (class == classAsyncCall || class == classPrioritizedAsyncCall):
		return ps.leastLoaded(&c)
	case running == 0:
		if p := ps.lessLoadedOfTwo(&c); p != nil {
			return p
		}
		return ps.firstFree(&c, 0)
	case running <= binPackingLimit:
		return ps.firstFree(&c, 0)
	}
	return ps.firstFree(&c, ps.next%len(ps.all))
}

// chooseOtherPod returns the least loaded endpoint with a free slot, other than the last pod of w, or nil.
func (ps *endpoints) chooseOtherPod(w *Waiter, e *fleet.Entry, now time.Time) (best *endpoint) {
	c := ps.criteria(e, now)
	for _, p := range ps.all {
		free := keyOf(p.pod) != keyOf(w.pod) && ps.availability(p, &c) != slotUnavailable
		if free && (best == nil || p.load() < best.load()) {
			best = p
		}
	}
	return best
}

// firstServing returns the first started endpoint, or nil if no pod may get a request of the class now.
func (ps *endpoints) firstServing(e *fleet.Entry, class slotClass) *endpoint {
	ps.update(e)
	first := ps.firstStarted()
	ps.anyStarted = first != nil
	if !ps.anyStarted {
		ps.dependencies.reset()
		return nil
	}
	if e.Function().Paused {
		return nil
	}
	if class == classHealthCheck && atZero(e) || class != classHealthCheck && !ps.dependencies.ready(e) {
		return nil
	}
	return first
}

// firstStarted returns the first started endpoint, or nil.
func (ps *endpoints) firstStarted() *endpoint {
	for _, p := range ps.all {
		if p.pod.State() == fleet.PodStarted {
			return p
		}
	}
	return nil
}

// lessLoadedOfTwo compares two random endpoints. It returns nil if neither has a
// free slot, or if there is only one.
func (ps *endpoints) lessLoadedOfTwo(c *selectionCriteria) *endpoint {
	n := len(ps.all)
	if n == 1 {
		return nil
	}
	i := rand.IntN(n)
	p := ps.all[i]
	q := ps.all[(i+1+rand.IntN(n-1))%n]
	if q.load() < p.load() {
		p, q = q, p
	}
	if ps.availability(p, c) == slotAvailable {
		return p
	}
	if ps.availability(q, c) == slotAvailable {
		return q
	}
	return nil
}

// leastLoaded returns the least loaded of the endpoints with the best availability, or nil.
func (ps *endpoints) leastLoaded(c *selectionCriteria) (best *endpoint) {
	most := slotUnavailable
	for _, p := range ps.all {
		if a := ps.availability(p, c); a > most || best != nil && a == most && p.load() < best.load() {
			best, most = p, a
		}
	}
	return best
}

// firstFree returns the first endpoint that is available, starting at the given index. If
// there is none, it returns the least loaded of those with the best availability, or nil.
func (ps *endpoints) firstFree(c *selectionCriteria, start int) *endpoint {
	var fallback *endpoint
	best := slotUnavailable
	for i := range ps.all {
		at := start + i
		if at >= len(ps.all) {
			at -= len(ps.all)
		}
		p := ps.all[at]
		switch a := ps.availability(p, c); a {
		case slotAvailable:
			ps.next = at + 1
			return p
		case slotBeyondQuota, slotInDrainingPod, slotInPodQueue:
			if a > best || a == best && p.load() < fallback.load() {
				fallback, best = p, a
			}
		}
	}
	return fallback
}
