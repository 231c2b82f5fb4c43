package apply

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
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
func (p *Progress) stableCosts(s *measure.Snapshot, exact map[string]int, surplus int) map[string]int {
	if s.Function.Kind != function.KindDeployment || p.prefersExactCosts(s, surplus) {
		return exact
	}
	pods, last := s.Replicas(), p.costs
	slices.SortStableFunc(pods, func(one, other *fleet.Pod) int {
		a, b := one.Info().Name, other.Info().Name
		return cmp.Or(cmp.Compare(exact[a], exact[b]), cmp.Compare(last[a], last[b]), fleet.OldestFirst(other, one))
	})
	surplus = max(0, surplus) + max(0, len(pods)-s.Function.Replicas) // an earlier reduction may be under way
	// Kubernetes compares costs only within such a group, and may take the whole surplus from any.
	type group struct {
		replicaSet string
		ready      bool
	}
	rank, costs := map[group]int{}, map[string]int{}
	for _, pod := range pods {
		info := pod.Info()
		g, cost := group{info.Controller, info.Ready}, exact[info.Name]
		rank[g]++
		switch {
		case rank[g] <= surplus, cost == function.DeletionCostStopFirst, cost == function.DeletionCostStopLast:
		case cost > 0, last[info.Name] == costOfBusyPod && mayBeBusy(s, info):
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
func (p *Progress) prefersExactCosts(s *measure.Snapshot, surplus int) bool {
	if surplus <= 0 || p.pace.step > 0 {
		return false
	}
	pods := s.Replicas()
	areFew := len(pods) <= min(maxExactPods, maxWritesPerRemovedPod*surplus)
	hasOnlyLongRequests := func(pod *fleet.Pod) bool {
		return s.Requests[pod.Info().Name] > 0 && s.Now.Sub(s.LastUse(pod.Info())) >= longRequestTime
	}
	return areFew || s.Demand.Service >= longRequestTime || slices.ContainsFunc(pods, hasOnlyLongRequests)
}

func mayBeBusy(s *measure.Snapshot, p *function.Pod) bool {
	return !s.Demand.Complete || s.Requests[p.Name] > 0 || s.Now.Sub(s.LastUse(p)) < busyCostLinger
}

// protectPods writes the deletion costs. After an error, the next call writes those that are missing.
func (c *write) protectPods(ctx context.Context) error {
	c.progress.costs = c.drain.Costs
	return c.cfg.Provider.ProtectPods(ctx, c.fn.Ref, c.drain.Costs)
}
