package kube

import (
	"context"
	"math"
	"strconv"

	"github.com/weir-run/weir/internal/base/function"
)

// ProtectPods makes a Deployment delete its busy pods last when it scales down, by
// adding their values in busy to the deletion cost of the pod template. It
// writes only changes, and does nothing for StatefulSets, which delete the pod with
// the highest ordinal first.
func (p *Provider) ProtectPods(ctx context.Context, ref function.Ref, busy map[string]int) error {
	if _, err := p.cache.latestTarget(ref); err != nil {
		return err
	}
	return p.annotatePods(ctx, ref, p.cache.deletionCostPatches(ref, busy), p.cache.recordDeletionCost)
}

// deletionCostPatches returns the changes of deletion costs that ProtectPods has to write.
func (c *objectCache) deletionCostPatches(ref function.Ref, busy map[string]int) []podAnnotation {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.servedWorkload(ref)
	if w == nil || w.kind != kindDeployments {
		return nil
	}
	// A cost is an int32. If the template's leaves no room for the requests, that of idle pods is moved.
	template, _ := strconv.ParseInt(w.config.deletionCost, 10, 32) // 0 if it has none
	idle := template
	for _, n := range busy {
		idle = min(max(idle, math.MinInt32-int64(n)), math.MaxInt32-int64(n))
	}
	var patches []podAnnotation
	for _, p := range w.pods {
		cost := w.config.deletionCost
		if sum := idle + int64(busy[p.Info.Name]); sum != template {
			cost = strconv.FormatInt(sum, 10)
		}
		if cost != p.deletionCost && !p.Info.Stopping {
			patches = append(patches, podAnnotation{p.Info.Name, p.UID, deletionCostKey, cost})
		}
	}
	return patches
}

// recordDeletionCost remembers weir's own patch until the watch has reported it.
func (c *objectCache) recordDeletionCost(ref function.Ref, patch podAnnotation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.namespace(ref.Namespace).pods[patch.pod]; p != nil && p.UID == patch.uid {
		p.deletionCost = patch.value
	}
}
