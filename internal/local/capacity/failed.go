package capacity

import "slices"

// Nothing sleeps for a replica whose function has failed to start. It runs only in the room that is there.

// wouldDisplace reports whether w can run only if another function gives way.
func (p *plan) wouldDisplace(w *entry) bool {
	if len(p.turnHolders(w)) > 0 || len(p.placeHolders())+p.placesClaimed >= p.MaxAwake {
		return true
	}
	least := max(w.Took, w.Peak, p.requested(w)) - w.Used
	return p.Measured && p.othersCouldFree(w) && least+p.reserve/2 > p.budget().now+p.Swap
}

// othersCouldFree reports whether other functions hold memory that they would give up.
func (p *plan) othersCouldFree(w *entry) bool {
	return slices.ContainsFunc(p.all, func(r *entry) bool { return r.Function != w.Function && r.Preemptible && r.Used > 0 })
}

// holdsBack reports whether w has to wait because of its failure, and then adds its step.
func (p *plan) holdsBack(w *entry) bool {
	if !w.Failed || w.Extra || w.Replaces || !p.wouldDisplace(w) {
		return false
	}
	verb := Wait
	if w.Stalled >= w.WaitTimeout {
		verb = Refuse
	}
	p.add(verb, w, w, Retry)
	return true
}
