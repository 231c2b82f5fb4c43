package measure

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Each gateway finds out for itself which pods are unhealthy, and ejects them. The leader learns it from their reports.

// unhealthyPods returns the sorted names of the pods that a gateway reports as unhealthy, unless another has had a later success there.
// The gateways may disagree, so the result is limited to half of the replicas again.
func unhealthyPods(pods []*fleet.Pod, gateways []GatewayDemand, replicas int) (names []string) {
	for _, p := range pods {
		var unhealthy, success time.Time
		for _, g := range gateways {
			if reported := g.Demand.Pods[p.Info().Name]; reported.UID == p.Info().UID {
				unhealthy, success = order.Latest(unhealthy, reported.LastUnhealthy), order.Latest(success, reported.LastSuccess)
			}
		}
		if unhealthy.After(success) && p.State() == fleet.PodStarted {
			names = append(names, p.Info().Name)
		}
	}
	slices.Sort(names)
	return names[:min(len(names), max(0, replicas/2))]
}
