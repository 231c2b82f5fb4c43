package capacity

import "slices"

// Nothing sleeps for a replica whose function has failed to start. It runs only in the capacity that is free.

// requiresPreemption reports whether w can run only if another function is preempted.
func (p *plan) requiresPreemption(w *replicaEntry) bool {
	if len(p.groupBlockers(w)) > 0 || len(p.quotaHolders())+p.quotaClaimed >= p.MaxAwake {
		return true
	}
	least := max(w.Took, w.Peak, p.requestedMemory(w)) - w.Used
	return p.Measured && p.othersCouldFreeMemory(w) && least+p.reserve/2 > p.memoryBudget().now+p.Swap
}

// othersCouldFreeMemory reports whether other functions hold memory that they would give up.
func (p *plan) othersCouldFreeMemory(w *replicaEntry) bool {
	return slices.ContainsFunc(p.all, func(r *replicaEntry) bool { return r.Function != w.Function && r.Preemptible && r.Used > 0 })
}

// holdBackIfInBackoff reports whether w has to wait because of its failure, and then adds its step.
func (p *plan) holdBackIfInBackoff(w *replicaEntry) bool {
	if !w.Failed || w.Extra || w.Replaces || !p.requiresPreemption(w) {
		return false
	}
	action := ActionWait
	if w.Stalled >= w.WaitTimeout {
		action = ActionRefuse
	}
	p.addStep(action, w, w, ShortageRetryBackoff)
	return true
}
