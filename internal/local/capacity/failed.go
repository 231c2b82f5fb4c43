package capacity

import "slices"

// Nothing sleeps for a replica whose function has failed to start. It runs only in the capacity that is free.

// wouldDisplace reports whether w can run only if another function is preempted.
func (p *plan) wouldDisplace(w *entry) bool {
	if len(p.groupLockHolders(w)) > 0 || len(p.quotaHolders())+p.quotaClaimed >= p.MaxAwake {
		return true
	}
	least := max(w.Took, w.Peak, p.requestedMemory(w)) - w.Used
	return p.Measured && p.othersCouldFree(w) && least+p.reserve/2 > p.budget().now+p.Swap
}

// othersCouldFree reports whether other functions hold memory that they would give up.
func (p *plan) othersCouldFree(w *entry) bool {
	return slices.ContainsFunc(p.all, func(r *entry) bool { return r.Function != w.Function && r.Preemptible && r.Used > 0 })
}

// waitsForBackoff reports whether w has to wait because of its failure, and then adds its step.
func (p *plan) waitsForBackoff(w *entry) bool {
	if !w.Failed || w.Extra || w.Replaces || !p.wouldDisplace(w) {
		return false
	}
	action := Wait
	if w.Stalled >= w.WaitTimeout {
		action = Refuse
	}
	p.add(action, w, w, Retry)
	return true
}
