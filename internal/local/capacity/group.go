package capacity

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
)

// The members of a group run together while the shares of their replicas fit into it. They get their turns in the order
// of the queue, so a small member that would fit still waits behind a large one.

// Share is a part of a group, in millionths, so that sums are exact.
type Share int

// WholeGroup is the most that the replicas of a group may hold together.
const WholeGroup Share = 1_000_000

// ShareOf converts a fraction from 0 to 1.
func ShareOf(fraction float64) Share { return Share(math.Round(fraction * float64(WholeGroup))) }

// String returns a percentage.
func (s Share) String() string { return fmt.Sprintf("%g%%", 100*float64(s)/float64(WholeGroup)) }

func (r *replicaEntry) share() Share { return cmp.Or(r.Share, WholeGroup) }

func sumShares(all []*replicaEntry) (total Share) {
	for _, r := range all {
		total += r.share()
	}
	return total
}

// hasGroupLock reports whether the group of w lets it run. Otherwise it adds the steps for w.
func (p *plan) hasGroupLock(w *replicaEntry) bool {
	if w.Group == "" || w.Stopping {
		return true
	}
	if w.Replaces {
		p.addStep(ActionReplace, w, w, ShortageGroupLock)
		return false
	}
	if first := p.memberBefore(w); first != nil {
		p.addStep(ActionWait, w, first, ShortageGroupLock)
		return false
	}
	if !p.canGetShare(w) { // it must not keep others waiting
		p.addStep(ActionWait, w, w, ShortageGroupLock)
		return false
	}
	p.next[w.Group] = w
	blockers := p.groupBlockers(w)
	if len(blockers) == 0 {
		return true
	}
	p.addStep(p.freeGroupFor(w, blockers), w, blockers[0], ShortageGroupLock)
	return false
}

// memberBefore returns a replica of another member that has its turn before w, or nil.
func (p *plan) memberBefore(w *replicaEntry) *replicaEntry {
	if first := p.next[w.Group]; first != nil && first.Function != w.Function {
		return first
	}
	if w.Share == 0 || !w.Urgent || w.AwaitedInGroup {
		return nil
	}
	// With its priority, the dependency of a busy app would take its share back after each stop.
	for _, r := range p.all {
		isRival := r.Waits && r.Group == w.Group && r.Function != w.Function
		if isRival && r.index < w.index && !r.Extra && !r.Failed && p.canGetShare(r) {
			return r
		}
	}
	return nil
}

// canGetShare is false if w does not fit beside the other replicas of its function, or is extra and does not fit now.
func (p *plan) canGetShare(w *replicaEntry) bool {
	holders := p.groupHolders(w)
	if w.Share == 0 || !w.Extra {
		holders = slices.DeleteFunc(holders, func(r *replicaEntry) bool { return r.Function != w.Function || r.Stopping })
	}
	return sumShares(holders)+w.share() <= WholeGroup
}

// groupHolders returns the replicas whose shares count against that of w, the longest idle one first.
func (p *plan) groupHolders(w *replicaEntry) []*replicaEntry {
	return p.filter(func(r *replicaEntry) bool {
		if w.Group == "" || r.Group != w.Group {
			return false
		}
		if r.Function == w.Function && !r.Stopping && r.Share == 0 && w.Share == 0 { // they hold the whole group together
			return false
		}
		return r.Phase.Awake() || r.Stored > 0
	})
}

// groupBlockers returns the replicas that have to end before w fits into its group. A member stops with all its replicas.
func (p *plan) groupBlockers(w *replicaEntry) []*replicaEntry {
	holders := p.groupHolders(w)
	missing := sumShares(holders) + w.share() - WholeGroup
	if missing <= 0 {
		return nil
	}
	var chosen [][]*replicaEntry
	for _, candidate := range stopCandidates(holders, w) {
		if missing > 0 {
			chosen = append(chosen, candidate)
			missing -= sumShares(candidate)
		}
	}
	// A large member at the end may free enough without the small ones before it.
	for i := len(chosen) - 1; i >= 0; i-- {
		if share := sumShares(chosen[i]); missing+share <= 0 {
			chosen = slices.Delete(chosen, i, i+1)
			missing += share
		}
	}
	return slices.DeleteFunc(holders, func(r *replicaEntry) bool {
		return !slices.ContainsFunc(chosen, func(replicas []*replicaEntry) bool { return slices.Contains(replicas, r) })
	})
}

// stopCandidates returns the sets of holders that can end together for w, in the order in which they are chosen.
func stopCandidates(holders []*replicaEntry, w *replicaEntry) (candidates [][]*replicaEntry) {
	for _, r := range holders {
		if r.Function == w.Function && !r.Stopping {
			continue
		}
		i := slices.IndexFunc(candidates, func(c []*replicaEntry) bool { return c[0].Function == r.Function && c[0].Stopping == r.Stopping })
		if i < 0 {
			candidates = append(candidates, []*replicaEntry{r})
		} else {
			candidates[i] = append(candidates[i], r)
		}
	}
	byCost := func(a, b *replicaEntry) int { return cmp.Compare(a.stopCost(), b.stopCost()) }
	slices.SortStableFunc(candidates, func(a, b []*replicaEntry) int { return byCost(slices.MaxFunc(a, byCost), slices.MaxFunc(b, byCost)) })
	return candidates
}

// stopCost orders the members of a group. One that drains comes before those with recent requests, or the choice would
// change with each request, and none would ever finish.
func (r *replicaEntry) stopCost() int {
	switch {
	case r.Stopping, r.Phase == PhaseStopping:
		return 0
	case r.isIdle() && !r.JustUsed:
		return 1
	case r.Paused:
		return 2
	case r.Needed, r.AwaitsFirstRequest, r.Phase == PhaseStarting:
		return 4
	}
	return 3
}

// freeGroupFor adds the steps that end the blockers of w, and returns the action for w.
func (p *plan) freeGroupFor(w *replicaEntry, blockers []*replicaEntry) Action {
	action := ActionWait
	for _, r := range blockers {
		switch lockTime := max(minGroupLockTime, r.StartTime); {
		case w.Extra, r.Stopping:
		case w.Stalled >= lockTime && r.hasStartTimedOut():
			p.addStep(ActionDrain, r, w, ShortageGroupLock)
		case r.Phase == PhaseStarting:
		case w.Stalled >= lockTime+contract.MinIdleBeforePreempt+w.WaitTimeout:
			action = ActionRefuse
		case anotherKeepsItsTurn(blockers, r, w): // r can serve until then
		case w.Stalled >= lockTime && !r.AwaitsFirstRequest:
			p.addStep(ActionDrain, r, w, ShortageGroupLock)
		case r.isIdle():
			p.preempt(r, w, ShortageGroupLock)
		}
	}
	return action
}

// anotherKeepsItsTurn reports whether a blocker of another function than that of r cannot be asked to stop for w yet.
func anotherKeepsItsTurn(blockers []*replicaEntry, r, w *replicaEntry) bool {
	return slices.ContainsFunc(blockers, func(other *replicaEntry) bool {
		if other.Function == r.Function || other.Stopping || other.Phase == PhaseStopping {
			return false
		}
		if other.isIdle() && !other.JustUsed {
			return false
		}
		if w.Stalled < max(minGroupLockTime, other.StartTime) {
			return true
		}
		return other.AwaitsFirstRequest && !other.hasStartTimedOut()
	})
}
