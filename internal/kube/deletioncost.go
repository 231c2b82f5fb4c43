package kube

import (
	"context"
	"encoding/json"
	"math"
	"strconv"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
)

// maxParallelDeletionCostPatches is how many deletion costs are written at the same time.
const maxParallelDeletionCostPatches = 8

// ProtectPods makes a Deployment delete its busy pods last when it scales down, by
// adding the number of their requests, or function.DeletionCostStopFirst, to the deletion cost of the pod template. It
// writes only changes, and does nothing for StatefulSets, which delete the pod with
// the highest ordinal first.
func (p *Provider) ProtectPods(ctx context.Context, ref function.Ref, busy map[string]int) error {
	if _, err := p.cache.latestTarget(ref); err != nil {
		return err
	}
	a := p.api.Load()
	var all errgroup.Group
	all.SetLimit(maxParallelDeletionCostPatches)
	for _, patch := range p.cache.deletionCostPatches(ref, busy) {
		all.Go(func() error { return p.patchDeletionCost(ctx, a, ref, patch) })
	}
	return all.Wait()
}

// patchDeletionCost writes through the subresource status, which accepts changes of annotations but
// ignores those of the spec, so that weir needs no permission to change what a pod runs.
func (p *Provider) patchDeletionCost(ctx context.Context, a *client.API, ref function.Ref, patch deletionCostPatch) error {
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	call := client.APIRequest{Verb: "patch", Resource: "pods/status", Namespace: ref.Namespace}
	_, err := a.Background.Pods(ref.Namespace).Patch(ctx, patch.pod, types.MergePatchType, patch.body(), metav1.PatchOptions{FieldManager: client.FieldManager}, "status")
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil // the pod was deleted, and another may have its name
	}
	p.errors.Observe(call, err)
	if err == nil {
		p.cache.recordDeletionCost(ref, patch)
	}
	return call.Wrap(err)
}

// deletionCostPatch sets the deletion cost of a pod, or removes it if it is empty.
type deletionCostPatch struct {
	pod  string
	uid  types.UID
	cost string
}

func (c deletionCostPatch) body() []byte {
	var cost *string
	if c.cost != "" {
		cost = &c.cost
	}
	body, _ := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": c.uid, "annotations": map[string]*string{deletionCostKey: cost},
	}})
	return body
}

// deletionCostPatches returns the changes of deletion costs that ProtectPods has to write.
func (c *objectCache) deletionCostPatches(ref function.Ref, busy map[string]int) []deletionCostPatch {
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
	var patches []deletionCostPatch
	for _, p := range w.pods {
		cost := w.config.deletionCost
		if sum := idle + int64(busy[p.Info.Name]); sum != template {
			cost = strconv.FormatInt(sum, 10)
		}
		if cost != p.deletionCost && !p.Info.Stopping {
			patches = append(patches, deletionCostPatch{p.Info.Name, p.UID, cost})
		}
	}
	return patches
}

// recordDeletionCost remembers weir's own patch until the watch has reported it.
func (c *objectCache) recordDeletionCost(ref function.Ref, patch deletionCostPatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.namespace(ref.Namespace).pods[patch.pod]; p != nil && p.UID == patch.uid {
		p.deletionCost = patch.cost
	}
}
