package capacity

import (
	"cmp"
	"slices"
)

// memoryBudget says when memory becomes available. Each amount includes the one before.
type memoryBudget struct {
	now    int64 // neither used nor promised
	coming int64 // without another step
	soon   int64 // if all idle functions sleep, and those that have just started
	ever   int64 // if all sleep that may
}

func (p *plan) memoryBudget() memoryBudget {
	now := p.Free
	var coming, soon, ever int64
	for _, r := range p.all {
		var promised, likely int64
		if r.Grows {
			promised, likely = p.reservedMemory(r), p.expectedGrowth(r)
		}
		now -= promised
		brief := r.Age < backfillDelay
		// Nobody sleeps for the part of a promise that is only caution.
		if brief {
			coming += promised - likely
		} else {
			ever += promised - likely
		}
		switch held, leaves := r.Used+likely, r.Phase == PhaseStopping || r.Stopping; {
		case !r.Phase.Awake():
		case leaves && brief:
			coming += held
		case leaves:
			ever += held
		case !r.Preemptible:
		case brief || !r.InUse:
			soon += held
		default:
			ever += held
		}
	}
	for _, r := range p.claims {
		now -= p.reservedMemory(r)
		coming += p.reservedMemory(r) - p.expectedGrowth(r)
	}
	return memoryBudget{now, now + coming, now + coming + soon, now + coming + soon + ever}
}

// requestedMemory ignores an amount that must be meant for another machine.
func (p *plan) requestedMemory(r *replicaEntry) int64 {
	if r.Requested > p.total {
		return 0
	}
	return r.Requested
}

// reservedMemory returns how much memory is kept for r while it starts. A guess ends when r is ready and has stopped growing,
// because its first request may be long, or wait for a dependency that needs this memory.
func (p *plan) reservedMemory(r *replicaEntry) int64 {
	if p.sizeIsUnknown(r) && r.Phase == PhaseRunning && r.hasSteadyMemory() {
		return 0
	}
	guess := max(p.Typical, min(p.total/sizeGuessDivisor, maxSizeGuess))
	size := cmp.Or(max(r.Peak, p.requestedMemory(r)), guess)
	return max(0, size-r.Used)
}

// expectedGrowth returns how much of its reserved memory r will probably take.
func (p *plan) expectedGrowth(r *replicaEntry) int64 {
	return min(p.reservedMemory(r), max(0, cmp.Or(r.Peak, p.Typical)-r.Used))
}

func (p *plan) sizeIsUnknown(r *replicaEntry) bool { return r.Peak == 0 && p.requestedMemory(r) == 0 }

func (r *replicaEntry) hasSteadyMemory() bool {
	if r.Phase == PhaseStarting {
		return r.Steady >= backfillDelay
	}
	return r.Steady >= steadyMemoryTime
}

// tooManyFirstStarts reports whether w has to wait until other programs of unknown size have shown theirs.
func (p *plan) tooManyFirstStarts(w *replicaEntry) bool {
	if !p.Measured || !p.sizeIsUnknown(w) {
		return false
	}
	growing := p.filter(func(r *replicaEntry) bool {
		return p.sizeIsUnknown(r) && r.Grows && !r.hasSteadyMemory() && r.Age < overcommitAfter
	})
	return len(growing) > 0 && int64(len(growing)+1)*firstStartMemory > p.Free+p.Swap
}

// memoryNeeded returns how much must be free for w. A program of unknown size may be like the largest one that could be preempted.
func (p *plan) memoryNeeded(w *replicaEntry) int64 {
	need := p.reservedMemory(w)
	if p.sizeIsUnknown(w) {
		for _, r := range p.all {
			if r.Preemptible && r.Phase.Awake() {
				need = max(need, r.Used, r.Peak)
			}
		}
	}
	return need
}

// memoryWithDependencies is memoryNeeded, and what the dependencies of w will need. Without them, a sleeper might be unable to save.
func (p *plan) memoryWithDependencies(w *replicaEntry) int64 {
	return p.memoryNeeded(w) + w.Dependencies
}

// cannotFitBesideOthers reports whether w does not fit even with more memory, and other functions are the cause.
func (p *plan) cannotFitBesideOthers(w *replicaEntry, more int64) bool {
	available := p.Free + w.Used + more
	for _, r := range p.all {
		if r.Phase == PhaseStopping || r.Phase.Awake() && r.Preemptible && (!r.InUse || r.Age < backfillDelay) {
			available += r.Used
		}
	}
	least := w.Least
	if least == 0 && available < p.total/2 { // otherwise the amount may just be generous
		least = w.Requested
	}
	return available+p.Swap < least && least <= p.total
}

// planMemoryFor returns the action for w, and adds the steps that free memory for it.
func (p *plan) planMemoryFor(w *replicaEntry) Action {
	if !p.Measured {
		return ActionAdmit
	}
	b, need := p.memoryBudget(), p.memoryWithDependencies(w)
	fitsBeside := p.expectedGrowth(w)+p.reserve/2 <= b.now+p.Swap
	switch {
	case need+p.reserve <= b.now && len(p.claims) == 0:
		return p.admitOrOvercommit(w, b)
	case w.Replaces && !fitsBeside:
		return ActionReplace
	case w.Replaces, w.Extra && w.Peak > 0 && fitsBeside && len(p.claims) == 0:
		return ActionAdmit
	case w.Extra:
		return ActionWait
	case w.Failed && p.othersCouldFreeMemory(w): // holdBackIfInBackoff has found that it may fit
		return p.admitOrOvercommit(w, b)
	case p.isStarved(w) && w.Preemptible && !w.Stopping && w.Least > p.Free+p.Swap+w.Used:
		return ActionRefuse
	case p.isStarved(w):
		return ActionOvercommit
	case need+p.reserve <= b.soon:
		return p.preemptFor(w)
	case len(p.claims) > 0:
		return ActionWait
	}
	return p.planMemoryWhenShort(w, b)
}

// planMemoryWhenShort is planMemoryFor for a replica for which the idle functions cannot free enough.
func (p *plan) planMemoryWhenShort(w *replicaEntry, b memoryBudget) Action {
	need, mayImprove := p.memoryWithDependencies(w), b.ever > b.soon
	switch {
	case !w.Stopping && !w.Urgent && p.stopSurplusSleepers(w):
		return ActionWait
	case need+p.reserve/2 <= b.soon+p.Swap:
	case w.Urgent && p.expectedGrowth(w) <= b.soon:
	case p.stopSleepersFor(w, b):
		return ActionWait
	case mayImprove && w.Stalled < min(w.WaitTimeout/2, overcommitAfter):
		return ActionWait
	case slices.ContainsFunc(p.all, func(r *replicaEntry) bool { return r.isInTransition() && r.Age >= backfillDelay }):
		return ActionWait
	case !p.cannotFitBesideOthers(w, 0):
	case !p.cannotFitBesideOthers(w, p.unseen):
		return ActionWait
	case mayImprove && w.Stalled < w.WaitTimeout:
		return ActionWait
	case w.Preemptible && !w.Stopping:
		return ActionRefuse
	}
	// It runs with as much as can be freed.
	if b.soon > b.now {
		return p.preemptFor(w)
	}
	return p.admitOrOvercommit(w, b)
}

// admitOrOvercommit returns ActionOvercommit if w may not fit, and the kernel might then kill another program.
func (p *plan) admitOrOvercommit(w *replicaEntry, b memoryBudget) Action {
	others, available := p.total-p.Free-w.Used, b.now+p.Swap
	if others > 0 && p.memoryNeeded(w) > available || w.Peak == 0 && others > available {
		return ActionOvercommit
	}
	return ActionAdmit
}

// preemptFor lets idle functions sleep for w, and keeps their memory for it.
func (p *plan) preemptFor(w *replicaEntry) Action {
	wanted := p.memoryWithDependencies(w) + p.reserve
	for _, r := range p.all {
		if r.canBePreempted() && p.memoryBudget().coming < wanted {
			p.preempt(r, w, ShortageMemory)
		}
	}
	p.claims = append(p.claims, w)
	return ActionWait
}

// preemptForGrowth lets idle functions sleep when those in use have taken half of the reserve.
func (p *plan) preemptForGrowth() {
	inUse := p.filter(func(r *replicaEntry) bool { return r.InUse && !r.Waits && !r.Extra })
	if len(inUse) == 0 || p.Free+p.Swap >= p.reserve/2 {
		return
	}
	largest := slices.MaxFunc(inUse, compareUsedMemory)
	for _, r := range p.all {
		if r.canBePreempted() && p.memoryBudget().coming < p.reserve {
			p.preempt(r, largest, ShortageMemory)
		}
	}
}

func compareUsedMemory(a, b *replicaEntry) int { return cmp.Compare(a.Used, b.Used) }
