package dispatch

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// asyncQuota returns how many asynchronous calls this gateway may have in a pod at
// once. The shares of all gateways add up to the pod's limit. With weir/async-rate, one gateway sends all calls.
func (c *selectionCriteria) asyncQuota(p *endpoint) int {
	if p.pod.Info().Draining {
		return 0
	}
	limit, _ := p.pod.CallLimit()
	switch {
	case !c.spec.AsyncRate.IsSet():
		return c.gatewayQuota(p, limit)
	case !c.entry.IsOwnedBy(c.rank, c.gateways):
		return 0
	}
	if _, accepted := c.limits(p); accepted > 0 {
		return min(limit, accepted) // without fwatchdog, the other gateways keep their shares for requests
	}
	return limit
}

// gatewayQuota returns this gateway's share of a pod's limit.
func (c *selectionCriteria) gatewayQuota(p *endpoint, limit int) int {
	return fleet.InstanceQuota(limit, c.rank, c.gateways, p.pod.Info().UID)
}

// HasAsyncQuota reports whether this gateway may send asynchronous calls to the function.
func (r *Registry) HasAsyncQuota(e *fleet.Entry) bool {
	d := r.DispatcherFor(e)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endpoints.update(e)
	return d.endpoints.hasAsyncQuota(e, time.Now())
}

func (ps *endpoints) hasAsyncQuota(e *fleet.Entry, now time.Time) bool {
	c := ps.criteria(e, now)
	switch {
	case c.gateways == 1:
		return true
	case e.StartedPodCount() == 0, c.spec.AsyncRate.IsSet():
		return e.IsOwnedBy(c.rank, c.gateways)
	}
	return slices.ContainsFunc(ps.all, func(p *endpoint) bool {
		return p.pod.State() == fleet.PodStarted && !p.pod.IsDeprioritized() && !outlierDetector(ps.all).isAwaitingTrial(p, now) && c.asyncQuota(p) > 0
	})
}

// maxAsyncQuotaWait is how long a queued asynchronous call waits for a slot of this gateway while
// others may have free ones.
const maxAsyncQuotaWait = time.Second

// mustRequeue reports whether another gateway may be able to send the call w earlier.
func (ps *endpoints) mustRequeue(w *Waiter, e *fleet.Entry, now time.Time) bool {
	_, gateways := ps.gatewayRank()
	return w.Kind == KindAsyncCall && gateways > 1 && e.StartedPodCount() > 0 &&
		(w.arrived.Add(maxAsyncQuotaWait).Before(now) && !e.Function().Spec.AsyncRate.IsSet() || !ps.hasAsyncQuota(e, now))
}
