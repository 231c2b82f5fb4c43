package kube

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A ReplicaSet keeps trying to create the pods that a ResourceQuota has refused. If weir has the same quota, these take its
// share as soon as its pod has ended, and then nothing can scale them down. So before the leader stops, it reduces such
// functions to the pods that they have. That deletes no pod, and the next leader adds what the load still needs.
// Withdrawing them all the time would not help, because only a new attempt shows that the quota has room again.
// This does not cover a lost node, a rollout, a StatefulSet, or a function that has an HPA or keeps its own replicas.

// withdrawTimeout is a part of the ten seconds that the chart's grace period leaves after the requests.
const withdrawTimeout = 3 * time.Second

// withdrawal reduces a function at a version to so many replicas.
type withdrawal struct {
	ref      function.Ref
	version  string
	replicas int
}

func isQuotaRefusal(message string) bool { return strings.Contains(message, "exceeded quota") }

// withdrawRefusedReplicas must be called after the autoscaler has stopped, and before the leader's Lease is released.
func (p *Provider) withdrawRefusedReplicas(ctx context.Context) {
	if !p.election.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, withdrawTimeout)
	defer cancel()
	var writes sync.WaitGroup
	defer writes.Wait()
	for _, w := range p.cache.withdrawals(p.cfg.Namespace) {
		writes.Go(func() {
			if err := p.Scale(ctx, w.ref, w.replicas, w.version); err != nil {
				p.cfg.Log.Warn("replicas that the quota refuses were not withdrawn, and may take weir's share of it; if weir does not return, scale the function down",
					"function", w.ref.String(), "error", err)
				return
			}
			p.cfg.Log.Info("withdrew the replicas that the quota refuses, so that weir can start again", "function", w.ref.String(), "to", w.replicas)
		})
	}
}

func (c *objectCache) withdrawals(namespace string) (all []withdrawal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespaces[namespace]
	if ns == nil {
		return nil
	}
	for _, w := range ns.workloads {
		fn := w.published
		if fn == nil || fn.ExternallyScaled || !isQuotaRefusal(w.creationFailure.Message) {
			continue
		}
		if w.config.keepsOwnReplicas { // the reduced number would become its own
			continue
		}
		// In a rollout, and in a StatefulSet with a gap, a reduction could delete a pod.
		if w.kind != kindDeployments || w.newRevision != "" {
			continue
		}
		granted := len(w.pods) // also those that are stopping: they have fitted beside weir, and so will their replacements
		if !fn.Spec.ScaleToZero || fn.ZeroBlocker.Blocks() {
			granted = max(1, granted)
		}
		if granted < w.replicas {
			all = append(all, withdrawal{ref: w.ref, version: fn.Version, replicas: granted})
		}
	}
	return all
}
