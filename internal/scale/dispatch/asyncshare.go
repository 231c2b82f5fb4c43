package dispatch

import (
	"math"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// ownShare returns how many asynchronous calls this gateway may have in a pod at
// once. The shares of all gateways add up to the pod's limit.
func (c *selectionCriteria) ownShare(p *endpoint) int {
	limit := p.pod.Limit()
	switch most := c.spec.AsyncPerReplica; {
	case most > 0 && (limit <= 0 || most < limit):
		limit = most
	case limit <= 0:
		limit = c.defaultLimit()
	}
	return c.exactShare(p, limit)
}

// exactShare returns this gateway's share of a pod's limit.
func (c *selectionCriteria) exactShare(p *endpoint, limit int) int {
	return fleet.Share(limit, c.rank, c.gateways, p.pod.Info().UID)
}

// defaultLimit returns how many asynchronous calls a pod without a limit gets at
// once: the function's target, if that is a number of requests at once.
func (c *selectionCriteria) defaultLimit() int {
	if c.spec.Type == function.RPS || c.spec.Type == function.CPU {
		return function.DefaultTarget
	}
	return max(1, int(math.Ceil(c.spec.TargetFor(0))))
}

// HasShare reports whether this gateway may send asynchronous calls to the function.
func (r *Registry) HasShare(e *fleet.Entry) bool {
	d := r.For(e)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endpoints.update(e)
	return d.endpoints.hasShare(e, time.Now())
}

func (ps *endpoints) hasShare(e *fleet.Entry, now time.Time) bool {
	c := ps.criteria(e, now)
	switch {
	case c.gateways == 1:
		return true
	case e.StartedPods() == 0:
		return fleet.Share(1, c.rank, c.gateways, e.Function().Ref.String()) == 1
	}
	return slices.ContainsFunc(ps.all, func(p *endpoint) bool {
		return p.pod.State() == fleet.Started && !p.pod.Avoided() && !outlierDetector(ps.all).pauses(p, now) && c.ownShare(p) > 0
	})
}

// maxShareWait is how long a queued asynchronous call waits for a slot of this gateway while
// others may have free ones.
const maxShareWait = time.Second

// mustRequeue reports whether another gateway may be able to send the call w earlier.
func (ps *endpoints) mustRequeue(w *Waiter, e *fleet.Entry, now time.Time) bool {
	_, gateways := ps.position()
	return w.Kind == KindCall && gateways > 1 && e.StartedPods() > 0 &&
		(w.arrived.Add(maxShareWait).Before(now) || !ps.hasShare(e, now))
}
