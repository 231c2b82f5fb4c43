package dispatch

import (
	"math"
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

// oomQuota returns this gateway's share of a pod's fleet.OOMLimit. Unlike asyncQuota, it counts only calls: otherwise, a single
// running request would keep all of them out.
func (c *selectionCriteria) oomQuota(p *endpoint) int {
	l := p.pod.OOMLimit(c.now)
	switch {
	case l == nil:
		return math.MaxInt
	case c.spec.AsyncRate.IsSet(): // asyncQuota lets only one gateway send calls
		return l.Calls(c.now)
	}
	return c.gatewayQuota(p, l.Calls(c.now))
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
		return p.pod.State() == fleet.PodStarted && !p.pod.IsDeprioritized() && !outlierDetector(ps.all).isAwaitingTrial(p, now) && min(c.asyncQuota(p), c.oomQuota(p)) > 0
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
