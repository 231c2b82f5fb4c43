package measure

import (
	"slices"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// isOnUnreachableNode reports whether neither the provider nor weir hears from a pod. One that serves is not lost.
func isOnUnreachableNode(p *fleet.Pod) bool {
	return p.Info().UnreachableNode != "" && p.State() == fleet.PodStarting
}

// UnreachableNodes returns the names of the nodes with lost pods, sorted.
func UnreachableNodes(pods []*fleet.Pod) (nodes []string) {
	for _, p := range pods {
		if isOnUnreachableNode(p) {
			nodes = append(nodes, p.Info().UnreachableNode)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// countLostPods sets Demand.Lost. The lost pods of an exclusive function count as unread instead, because a reduction
// might delete the working ones. If it has no working pod, its requests wait for the lost pods, and are no load.
func (c *reading) countLostPods() {
	d, lost, responded := &c.Demand, 0, false
	for _, p := range c.Pods {
		if isOnUnreachableNode(p) {
			lost, responded = lost+1, responded || p.Status().Kind != fleet.KindUnknown
		}
	}
	switch {
	case lost == 0:
	case c.Function.Exclusive:
		d.UnreadPods += lost
		d.LoadKnown = d.LoadKnown && d.Started > 0
	default:
		d.Lost = min(lost, d.Replicas)
		// Only a pod that has responded shows findScaleToZeroBlocker whether zero is safe.
		d.Failing = d.Failing || d.Lost == d.Replicas && responded
	}
}
