package capacity

import (
	"cmp"
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
)

// plan is a decision in progress. Its replicas are copies, which show the effects of the steps so far.
type plan struct {
	Snapshot
	all   []*entry // the longest idle one first
	steps []Step
	// total is the memory that the replicas can have together, and reserve the part of it that stays free.
	total, reserve int64
	// unseen is what replicas may have taken since they were measured. It is missing from total, so no refusal and no
	// stop of a sleeper may depend on it.
	unseen int64
	// claims are the replicas for which memory is being freed. Later ones do not get that memory.
	claims []*entry
	// quotaClaimed counts the replicas that wait although they are within the replica quota, or will be.
	quotaClaimed int
	// next has the first replica in the queue for each group.
	next map[string]*entry
}

type entry struct {
	Replica
	index int
}

// Decide returns what to do now. It does not modify s.
func Decide(s Snapshot) []Step {
	p := &plan{Snapshot: s, total: s.Free, next: map[string]*entry{}}
	for i, r := range s.Replicas {
		p.all = append(p.all, &entry{r, i})
		p.total += r.Used
	}
	p.reserve = p.total / reserveDivisor
	p.unseen = sum(p.filter(func(r *entry) bool { return r.Grows && r.Age < backfillDelay && !r.isSteady() }), p.expectedGrowth)
	queue := p.filter(func(r *entry) bool { return r.Waits })
	slices.SortStableFunc(queue, func(a, b *entry) int { return cmp.Compare(a.queuePriority(), b.queuePriority()) })
	slices.SortStableFunc(p.all, func(a, b *entry) int { return cmp.Compare(b.Idle, a.Idle) })
	for _, w := range queue {
		p.planQueued(w)
	}
	if s.Measured {
		p.preemptForGrowth()
		p.limitSleepers()
		p.freeDisks()
	}
	return p.steps
}

// queuePriority puts those first on which the memory of others depends.
func (r *entry) queuePriority() int {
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

// planQueued adds the steps for one replica in the queue.
func (p *plan) planQueued(w *entry) {
	if p.waitsForBackoff(w) || !p.hasGroupLock(w) || !p.isWithinQuota(w) {
		return
	}
	action := p.findMemory(w)
	if (action == Admit || action == Overcommit) && p.tooManyFirstStarts(w) {
		action = Wait
	}
	p.add(action, w, w, Memory)
	if action == Admit || action == Overcommit {
		w.Phase, w.Age, w.Steady, w.Waits = Starting, 0, 0, false
		w.AwaitsFirstRequest, w.Grows, w.InUse = true, true, true
	} else if slices.Contains(p.claims, w) && !w.Stopping {
		p.quotaClaimed++
	}
}

// hasGroupLock reports whether the group of w lets it run. Otherwise it adds the steps for w.
func (p *plan) hasGroupLock(w *entry) bool {
	if w.Group == "" || w.Stopping {
		return true
	}
	if w.Replaces {
		p.add(Replace, w, w, GroupLock)
		return false
	}
	if first := p.next[w.Group]; first != nil && first.Function != w.Function {
		p.add(Wait, w, first, GroupLock)
		return false
	}
	p.next[w.Group] = w
	holders := p.groupLockHolders(w)
	if len(holders) == 0 {
		return true
	}
	action := Wait
	for _, r := range holders {
		switch lockTime := max(minLockTime, r.StartTime); {
		case w.Extra, r.Stopping:
		case w.Stalled >= lockTime && r.failsToStart():
			p.add(Drain, r, w, GroupLock)
		case r.Phase == Starting:
		case w.Stalled >= lockTime+contract.MinIdleBeforePreempt+w.WaitTimeout:
			action = Refuse
		case w.Stalled >= lockTime && !r.AwaitsFirstRequest:
			p.add(Drain, r, w, GroupLock)
		case r.unused():
			p.preempt(r, w, GroupLock)
		}
	}
	p.add(action, w, holders[0], GroupLock)
	return false
}

func (p *plan) groupLockHolders(w *entry) []*entry {
	return p.filter(func(r *entry) bool {
		return w.Group != "" && r.Group == w.Group && (r.Function != w.Function || r.Stopping) && (r.Phase.Awake() || r.Stored > 0)
	})
}

func (p *plan) quotaHolders() []*entry {
	return p.filter(func(r *entry) bool { return r.Phase.Awake() && !r.Stopping })
}

// isWithinQuota reports whether one more replica may be awake. Otherwise it adds the steps for w.
func (p *plan) isWithinQuota(w *entry) bool {
	holders := p.quotaHolders()
	missing := len(holders) + p.quotaClaimed + 1 - p.MaxAwake
	if missing <= 0 || w.Stopping || w.Replaces {
		return true
	}
	leaving := func() int { return len(p.filter(func(r *entry) bool { return r.Phase == Leaving && !r.Stopping })) }
	for _, r := range holders {
		if !w.Extra && r.canBePreempted() && leaving() < missing {
			p.preempt(r, w, ReplicaQuota)
		}
	}
	action := Wait
	if !w.Extra && (p.isStarved(w) || w.Stalled >= w.WaitTimeout && len(p.claims) == 0 && !slices.ContainsFunc(holders, (*entry).isInTransition)) {
		action = Refuse
	}
	p.quotaClaimed++
	p.add(action, w, w, ReplicaQuota)
	return false
}

// isStarved reports whether w waits in vain for functions that seem idle, but decline again and again.
func (p *plan) isStarved(w *entry) bool {
	startsOrStops := func(r *entry) bool { return r.Phase == Starting || r.Stopping && r.Phase.Awake() }
	return w.Stalled >= w.WaitTimeout+overcommitAfter && !slices.ContainsFunc(p.all, startsOrStops)
}

// preempt asks the function of r to sleep for w. If that is too early, the plan still counts on it.
func (p *plan) preempt(r, w *entry, shortage Shortage) {
	switch {
	case !r.JustUsed:
		p.add(Preempt, r, w, shortage)
	case shortage != GroupLock && w.Waits && w.Stalled >= minLockTime:
		p.add(HoldRequests, r, w, shortage)
	}
	for _, other := range p.all {
		if other.Function == r.Function && other.Phase == Running {
			other.Phase, other.Age = Leaving, 0
		}
	}
}

func (r *entry) unused() bool {
	return r.Phase == Running && !r.InUse && !r.Needed && !r.AwaitsFirstRequest
}

// failsToStart reports whether the requests for which r was started have given up.
func (r *entry) failsToStart() bool {
	return r.AwaitsFirstRequest && r.StartTime == 0 && r.Age >= r.WaitTimeout
}

func (r *entry) canBePreempted() bool { return r.Preemptible && r.unused() }

// isInTransition reports whether r is in a phase that ends by itself.
func (r *entry) isInTransition() bool { return r.Phase == Starting || r.Phase == Leaving }

func (p *plan) add(action Action, r, other *entry, shortage Shortage) {
	p.steps = append(p.steps, Step{action, r.index, other.index, shortage})
}

func (p *plan) filter(selected func(*entry) bool) (found []*entry) {
	for _, r := range p.all {
		if selected(r) {
			found = append(found, r)
		}
	}
	return found
}
