package kube

import (
	"fmt"

	"github.com/weir-run/weir/internal/base/function"
)

// A namespace that weir cannot read affects only itself. If it was never listed, weir starts without it, and
// neither publishes its functions nor edits its records. Otherwise it keeps its last known state.

const unreadableAdvice = "see weir's log, and restore the namespace and its RoleBinding with helm upgrade, or remove it from the value namespaces"

// checkSynced marks the Fleet as synced if no scope is awaited. The caller holds the lock.
func (c *objectCache) checkSynced() {
	for _, s := range c.scopes {
		if len(s.unlisted) > 0 && !s.unreadable {
			return
		}
	}
	c.fleet.MarkSynced()
}

// markUnreadable stops waiting for a scope whose requests keep failing. Until another scope was listed it does nothing,
// because the fault may be the API server's.
func (c *objectCache) markUnreadable(scope string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.scopes[scope]
	if s == nil || s.unreadable || len(s.unlisted) == 0 {
		return
	}
	for _, other := range c.scopes {
		if len(other.unlisted) == 0 {
			s.unreadable = true
			c.log.Warn("namespace not served until weir can read it; if it was deleted, remove it from the chart's value namespaces", "namespace", scope, "error", err)
			c.checkSynced()
			return
		}
	}
}

// unreadableReason returns why a namespace is not served if it is unreadable, and else "".
func (c *objectCache) unreadableReason(namespace string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.scopes[namespace]; s != nil && s.unreadable {
		return fmt.Sprintf("weir cannot read namespace %s, so it does not serve it; %s", namespace, unreadableAdvice)
	}
	return ""
}

// hasListedWorkloadsAndPods reports whether the workloads and pods of a scope were listed. Until then, a denial may be for the
// whole namespace, and does not mean that weir has to do without a resource.
func (c *objectCache) hasListedWorkloadsAndPods(scope string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.scopes[scope]
	return s == nil || !s.unlisted[kindDeployments] && !s.unlisted[kindStatefulSets] && !s.unlisted[kindPods]
}

// setStale stores whether weir may no longer watch a kind of objects in a scope.
func (c *objectCache) setStale(scope, kind string, stale bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.scopes[scope].stale[kind] == stale {
		return
	}
	c.scopes[scope].stale[kind] = stale
	for _, ns := range c.namespacesOf(scope) {
		for key := range ns.workloads {
			c.publishFunction(ns, key.name)
		}
	}
}

// staleWatchBlocker blocks if weir would not see the next start of a function.
func (c *objectCache) staleWatchBlocker(w *workload) function.ScaleToZeroBlocker {
	if s := c.scopeOf(w.ref.Namespace); s.stale[kindPods] || s.stale[w.kind] {
		return function.ScaleToZeroBlocker{Cause: "weir cannot read its namespace, so it could not start it again", Remedy: unreadableAdvice}
	}
	return function.ScaleToZeroBlocker{}
}
