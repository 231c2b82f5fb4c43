package room

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
)

// group returns the group of the replica. One from before a reload also counts for the group that its function has joined.
func (s *reservation) group() string {
	return cmp.Or(s.replica.Def.Spec.Group, s.replica.function.Def.Spec.Group)
}

// isAwaitedInGroup returns capacity.Replica.AwaitedInGroup.
func (sc *Scheduler) isAwaitedInGroup(s *reservation, dependents []function.Ref) bool {
	return slices.ContainsFunc(sc.reservations, func(other *reservation) bool {
		return other.group() == s.group() && other.start.awaitsFirstRequest() && slices.Contains(dependents, other.replica.Def.Ref)
	})
}

// explainGroupWait says who holds the group for which s waits. other is a holder, or is before s in the queue.
func (sc *Scheduler) explainGroupWait(s, other *reservation) string {
	turn := fmt.Sprintf("it is the turn of %s in the group %s", other.replica.Def.Ref, s.group())
	held := map[string]capacity.Share{}
	for _, holder := range sc.reservations {
		if holder.group() == s.group() && holder.phase.Awake() && holder.replica.Def.Spec.GroupShare > 0 {
			held[holder.replica.Def.Ref.String()] += holder.replica.Def.GroupShare()
		}
	}
	if len(held) == 0 {
		return turn
	}
	var holders []string
	for _, name := range slices.Sorted(maps.Keys(held)) {
		holders = append(holders, fmt.Sprintf("%s (%s)", name, held[name]))
	}
	if other != s && other.admission.isQueued() {
		return turn + ", which is held by " + strings.Join(holders, ", ")
	}
	return fmt.Sprintf("it needs %s of the group %s, which is held by %s", s.replica.Def.GroupShare(), s.group(), strings.Join(holders, ", "))
}

// explainGroupHold returns function.MemoryStatus.Holds.
func (sc *Scheduler) explainGroupHold(f *Function) string {
	group := f.Def.Spec.Group
	if group == "" {
		return ""
	}
	var held capacity.Share
	var waiting []string
	for _, s := range sc.reservations {
		switch isOwn := s.replica.function == f; {
		case s.group() != group:
		case isOwn && s.phase.Awake():
			held += s.replica.Def.GroupShare()
		case !isOwn && s.waiting != "" && s.shortage == capacity.ShortageGroupLock:
			waiting = append(waiting, s.replica.Def.Ref.String())
		}
	}
	if held == 0 {
		return ""
	}
	text := "the group " + group
	if held < capacity.WholeGroup {
		text = fmt.Sprintf("%s of %s", held, text)
	}
	if len(waiting) > 0 {
		slices.Sort(waiting)
		text += ", awaited by " + strings.Join(slices.Compact(waiting), ", ")
	}
	return text
}
