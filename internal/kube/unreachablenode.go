package kube

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// firstPodStatusTimeout is how long a node may take to report on a new pod. A healthy one does so within
	// a second, before it pulls images or mounts volumes.
	firstPodStatusTimeout = 20 * time.Second
	// unreportedPodWindow is how much later than a workload's first unreported pod another one may be scheduled, and
	// still be replaced. That allows two rounds of extra pods. If no node reports on those either, more would not help.
	unreportedPodWindow = 2 * firstPodStatusTimeout

	unreachableNodeReason = "NodeSilent"
)

// earliestUnreportedTime returns the earliest UnreportedSince of the pods that are not stopping, or zero.
func (w *workload) earliestUnreportedTime() (first time.Time) {
	for _, p := range w.pods {
		if since := p.UnreachableNode.UnreportedSince; !since.IsZero() && !p.Info.Stopping && (first.IsZero() || since.Before(first)) {
			first = since
		}
	}
	return first
}

// markUnreachableNodes sets UnreachableNode and its explanation in pods, which are those of w.
// A virtual node that reports on a running pod late looks unreachable until then.
func (w *workload) markUnreachableNodes(pods []function.Pod, now time.Time) {
	first := w.earliestUnreportedTime()
	for i, p := range w.pods {
		node, since := p.UnreachableNode.Name, p.UnreachableNode.UnreportedSince
		if node != "" && (since.IsZero() || now.Sub(since) >= firstPodStatusTimeout && since.Sub(first) < unreportedPodWindow) {
			pods[i].UnreachableNode, pods[i].Reason, pods[i].Message = node, unreachableNodeReason, "its node "+node+" does not report on it"
		}
	}
}

// republishWithUnreportedPods publishes the functions with unreported pods again, because no watch tells when firstPodStatusTimeout is over.
func (c *objectCache) republishWithUnreportedPods() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespaces {
		for key, w := range ns.workloads {
			if !w.earliestUnreportedTime().IsZero() {
				c.publishFunction(ns, key.name)
			}
		}
	}
}

func (w *workload) unreachableNodeWarnings() (all []warning) {
	if w.published == nil {
		return nil
	}
	for _, p := range w.published.Pods {
		if p.UnreachableNode == "" || p.Stopping {
			continue
		}
		n := warning{unreachableNodeReason, "The node " + p.UnreachableNode + " does not report on its pods, so they may be lost. See kubectl describe node " + p.UnreachableNode + "."}
		if !slices.Contains(all, n) {
			all = append(all, n)
		}
	}
	return all
}
