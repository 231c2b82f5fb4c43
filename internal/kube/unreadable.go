package kube

import "fmt"

// A namespace that weir cannot read affects only itself. If it was never listed, weir starts without it, and
// neither publishes its functions nor edits its records. Otherwise it keeps its last known state.

const unreadableAdvice = "see weir's log, and restore the namespace and its RoleBinding with helm upgrade, or remove it from the value namespaces"

// checkSynced marks the Fleet as synced if no scope is awaited. The caller holds the lock.
func (v *view) checkSynced() {
	for _, s := range v.scopes {
		if len(s.missing) > 0 && !s.skipped {
			return
		}
	}
	v.fleet.MarkSynced()
}

// skip stops waiting for a scope whose requests keep failing. Until another scope was listed it does nothing,
// because the fault may be the API server's.
func (v *view) skip(scope string, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.scopes[scope]
	if s == nil || s.skipped || len(s.missing) == 0 {
		return
	}
	for _, other := range v.scopes {
		if len(other.missing) == 0 {
			s.skipped = true
			v.log.Warn("namespace not served until weir can read it; if it was deleted, remove it from the chart's value namespaces", "namespace", scope, "error", err)
			v.checkSynced()
			return
		}
	}
}

// skipReason returns why a namespace is not served if it is skipped, and else "".
func (v *view) skipReason(namespace string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	if s := v.scopes[namespace]; s != nil && s.skipped {
		return fmt.Sprintf("weir cannot read namespace %s, so it does not serve it; %s", namespace, unreadableAdvice)
	}
	return ""
}

// wasRead reports whether the workloads and pods of a scope were listed. Until then, a denial may be for the
// whole namespace, and does not mean that weir has to do without a resource.
func (v *view) wasRead(scope string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.scopes[scope]
	return s == nil || !s.missing[deployments] && !s.missing[statefulSets] && !s.missing[allPods]
}

// setStale stores whether weir may no longer watch a kind of objects in a scope.
func (v *view) setStale(scope, kind string, stale bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.scopes[scope].stale[kind] == stale {
		return
	}
	v.scopes[scope].stale[kind] = stale
	for _, ns := range v.namespacesOf(scope) {
		for key := range ns.workloads {
			v.publish(ns, key.name)
		}
	}
}

// staleGap returns a KeepReason if weir would not see the next start of a function, and else "".
func (v *view) staleGap(w *workload) string {
	if s := v.scopeOf(w.ref.Namespace); s.stale[allPods] || s.stale[w.kind] {
		return "weir cannot read its namespace, so it could not start it again; " + unreadableAdvice
	}
	return ""
}
