package capacity

import (
	"cmp"
	"slices"
)

// plan is a decision in progress. Its replicas are copies, which show the effects of the steps so far.
type plan struct {
	Snapshot
	all   []*replicaEntry // the longest idle one first
	steps []Step
	// total is the memory that the replicas can have together, and reserve the part of it that stays free.
	total, reserve int64
	// unseen is what replicas may have taken since they were measured. It is missing from total, so no refusal and no
	// stop of a sleeper may depend on it.
	unseen int64
	// claims are the replicas for which memory is being freed. Later ones do not get that memory.
	claims []*replicaEntry
	// quotaClaimed counts the replicas that wait although they are within the replica quota, or will be.
	quotaClaimed int
	// next has the first replica in the queue for each group.
	next map[string]*replicaEntry
}

type replicaEntry struct {
	Replica
	index int
}

// Decide returns what to do now. It does not modify s.
func Decide(s Snapshot) []Step {
	p := &plan{Snapshot: s, total: s.Free, next: map[string]*replicaEntry{}}
	for i, r := range s.Replicas {
		p.all = append(p.all, &replicaEntry{r, i})
		p.total += r.Used
	}
	p.reserve = min(p.total/memoryReserveDivisor, maxMemoryReserve)
	p.unseen = sum(p.filter(func(r *replicaEntry) bool { return r.Grows && r.Age < backfillDelay && !r.hasSteadyMemory() }), p.expectedGrowth)
	queue := p.filter(func(r *replicaEntry) bool { return r.Waits })
	slices.SortStableFunc(queue, func(a, b *replicaEntry) int { return cmp.Compare(a.queuePriority(), b.queuePriority()) })
	slices.SortStableFunc(p.all, func(a, b *replicaEntry) int { return cmp.Compare(b.Idle, a.Idle) })
	for _, w := range queue {
		p.planQueuedReplica(w)
	}
	if s.Measured {
		p.preemptForGrowth()
		p.limitSleeperMemory()
		p.freeDiskSpace()
	}
	return p.steps
}

// queuePriority puts those first on which the memory of others depends.
func (r *replicaEntry) queuePriority() int {
	switch {
	case r.Extra:
		return 4
	case r.Urgent && r.Dependencies == 0: // the end of a chain
		return 0
	case r.Urgent:
		return 1
	case r.Stopping:
		return 2
	}
	return 3
}

// planQueuedReplica adds the steps for one replica in the queue.
func (p *plan) planQueuedReplica(w *replicaEntry) {
	if p.holdBackIfInBackoff(w) || !p.hasGroupLock(w) || !p.checkQuotaOrPlanSteps(w) {
		return
	}
	action := p.planMemoryFor(w)
	if (action == ActionAdmit || action == ActionOvercommit) && p.tooManyFirstStarts(w) {
		action = ActionWait
	}
	p.addStep(action, w, w, ShortageMemory)
	if action == ActionAdmit || action == ActionOvercommit {
		w.Phase, w.Age, w.Steady, w.Waits = PhaseStarting, 0, 0, false
		w.AwaitsFirstRequest, w.Grows, w.InUse = true, true, true
	} else if slices.Contains(p.claims, w) && !w.Stopping {
		p.quotaClaimed++
	}
}

func (p *plan) quotaHolders() []*replicaEntry {
	return p.filter(func(r *replicaEntry) bool { return r.Phase.Awake() && !r.Stopping })
}

// checkQuotaOrPlanSteps reports whether one more replica may be awake. Otherwise it adds the steps for w.
func (p *plan) checkQuotaOrPlanSteps(w *replicaEntry) bool {
	holders := p.quotaHolders()
	missing := len(holders) + p.quotaClaimed + 1 - p.MaxAwake
	if missing <= 0 || w.Stopping || w.Replaces {
		return true
	}
	leaving := func() int {
		return len(p.filter(func(r *replicaEntry) bool { return r.Phase == PhaseStopping && !r.Stopping }))
	}
	for _, r := range holders {
		if !w.Extra && r.canBePreempted() && leaving() < missing {
			p.preempt(r, w, ShortageReplicaQuota)
		}
	}
	action := ActionWait
	if !w.Extra && (p.isStarved(w) || w.Stalled >= w.WaitTimeout && len(p.claims) == 0 && !slices.ContainsFunc(holders, (*replicaEntry).isInTransition)) {
		action = ActionRefuse
	}
	p.quotaClaimed++
	p.addStep(action, w, w, ShortageReplicaQuota)
	return false
}

// isStarved reports whether w waits in vain for functions that seem idle, but decline again and again.
func (p *plan) isStarved(w *replicaEntry) bool {
	startsOrStops := func(r *replicaEntry) bool { return r.Phase == PhaseStarting || r.Stopping && r.Phase.Awake() }
	return w.Stalled >= w.WaitTimeout+overcommitAfter && !slices.ContainsFunc(p.all, startsOrStops)
}

// preempt asks the function of r to sleep for w. If that is too early, the plan still counts on it.
func (p *plan) preempt(r, w *replicaEntry, shortage Shortage) {
	switch {
	case !r.JustUsed:
		p.addStep(ActionPreempt, r, w, shortage)
	case shortage != ShortageGroupLock && w.Waits && w.Stalled >= minGroupLockTime:
		p.addStep(ActionHoldRequests, r, w, shortage)
	}
	for _, other := range p.all {
		if other.Function == r.Function && other.Phase == PhaseRunning {
			other.Phase, other.Age = PhaseStopping, 0
		}
	}
}

func (r *replicaEntry) isIdle() bool {
	return r.Phase == PhaseRunning && !r.InUse && !r.Needed && !r.AwaitsFirstRequest
}

// hasStartTimedOut reports whether the requests for which r was started have given up.
func (r *replicaEntry) hasStartTimedOut() bool {
	return r.AwaitsFirstRequest && r.StartTime == 0 && r.Age >= r.WaitTimeout
}

func (r *replicaEntry) canBePreempted() bool { return r.Preemptible && r.isIdle() }

// isInTransition reports whether r is in a phase that ends by itself.
func (r *replicaEntry) isInTransition() bool {
	return r.Phase == PhaseStarting || r.Phase == PhaseStopping
}

func (p *plan) addStep(action Action, r, other *replicaEntry, shortage Shortage) {
	p.steps = append(p.steps, Step{action, r.index, other.index, shortage})
}

func (p *plan) filter(selected func(*replicaEntry) bool) (found []*replicaEntry) {
	for _, r := range p.all {
		if selected(r) {
			found = append(found, r)
		}
	}
	return found
}
