package autoscaler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// costOfBusyPod is above that of any pod that is to go, and below that of a pod with sessions.
	costOfBusyPod = function.DeletionCostStopLast - 1
	// busyCostLinger is how long after its last request a pod keeps that cost. With short requests, it is idle only by chance.
	busyCostLinger = 10 * time.Second
	// maxWritesPerRemovedPod is what exact costs may take if requests are short.
	maxWritesPerRemovedPod = 4
	// maxExactPods can all be written before a reduction expires.
	maxExactPods = 32
	// longRequestTime is a third of Kubernetes' default grace period. Shorter requests survive the deletion of their pod.
	longRequestTime = 10 * time.Second
)

// stableCosts converts the costs of a policy.ScaleDown into ones that remove the same pods, but rarely change: in a
// Deployment, each change is a write. Only the pods that may go now have their number of requests as their cost.
func (c *demandCollector) stableCosts(exact map[string]int, surplus int) map[string]int {
	if c.fn.Kind != function.KindDeployment || c.prefersExactCosts(surplus) {
		return exact
	}
	pods, last := c.replicas(), c.t.costs
	slices.SortStableFunc(pods, func(p, q *fleet.Pod) int {
		a, b := p.Info().Name, q.Info().Name
		return cmp.Or(cmp.Compare(exact[a], exact[b]), cmp.Compare(last[a], last[b]), fleet.OldestFirst(q, p))
	})
	surplus = max(0, surplus) + max(0, len(pods)-c.fn.Replicas) // an earlier reduction may be under way
	// Kubernetes compares costs only within such a group, and may take the whole surplus from any.
	type group struct {
		replicaSet string
		ready      bool
	}
	rank, costs := map[group]int{}, map[string]int{}
	for _, p := range pods {
		info := p.Info()
		g, cost := group{info.Controller, info.Ready}, exact[info.Name]
		rank[g]++
		switch {
		case rank[g] <= surplus, cost == function.DeletionCostStopFirst, cost == function.DeletionCostStopLast:
		case cost > 0, last[info.Name] == costOfBusyPod && c.mayBeBusy(info):
			cost = costOfBusyPod
		}
		if cost != 0 {
			costs[info.Name] = cost
		}
	}
	return costs
}

// prefersExactCosts reports whether exact costs take few writes, or are worth many: they tell the busy
// pods apart if a user or another autoscaler removes more.
func (c *demandCollector) prefersExactCosts(surplus int) bool {
	if surplus <= 0 || c.t.pace.step > 0 {
		return false
	}
	pods := c.replicas()
	areFew := len(pods) <= min(maxExactPods, maxWritesPerRemovedPod*surplus)
	return areFew || c.demand.Service >= longRequestTime || slices.ContainsFunc(pods, c.hasOnlyLongRequests)
}

func (c *demandCollector) hasOnlyLongRequests(p *fleet.Pod) bool {
	return c.inFlight[p.Info().Name] > 0 && c.now.Sub(c.lastUse(p.Info())) >= longRequestTime
}

func (c *demandCollector) mayBeBusy(p *function.Pod) bool {
	return !c.demand.Complete || c.inFlight[p.Name] > 0 || c.now.Sub(c.lastUse(p)) < busyCostLinger
}

func (c *demandCollector) lastUse(p *function.Pod) time.Time {
	used := order.Latest(c.read[p.UID].LastStart, c.t.observed[p.Name].last.LastActive)
	for _, g := range c.gateways {
		used = order.Latest(used, g.demand.Pods[p.Name].LastSuccess)
	}
	return used
}

// protectPods writes the deletion costs. After an error, the next call writes those that are missing.
func (a *Autoscaler) protectPods(ctx context.Context, c pendingScale) error {
	c.t.costs = c.drain.Costs
	return a.cfg.Provider.ProtectPods(ctx, c.fn.Ref, c.drain.Costs)
}
