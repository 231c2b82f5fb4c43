package room

import (
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/program"
)

func TestStatusSaysWhoHoldsAGroupAndWhoWaits(t *testing.T) {
	sc := &Scheduler{}
	add := func(name, group string, share float64, phase capacity.Phase) *reservation {
		d := &program.Definition{Ref: function.Ref{Name: name, Namespace: "n"}, Spec: function.Spec{Group: group, GroupShare: share}}
		s := &reservation{scheduler: sc, replica: &Replica{Def: d, function: &Function{Def: d}}, phase: phase}
		sc.reservations = append(sc.reservations, s)
		if !phase.Awake() {
			s.admission.enqueue()
			s.waiting, s.shortage = "it is not its turn", capacity.ShortageGroupLock
		}
		return s
	}
	holder := add("a", "gpu", 0.2, capacity.PhaseRunning)
	add("a", "gpu", 0.2, capacity.PhaseStarting).replica.function = holder.replica.function
	add("b", "gpu", 0.075, capacity.PhaseRunning)
	large := add("large", "gpu", 0, capacity.PhaseNoProcess)
	small := add("small", "gpu", 0.1, capacity.PhaseNoProcess)
	whole := add("whole", "other", 0, capacity.PhaseRunning)
	for want, got := range map[string]string{
		"it needs 100% of the group gpu, which is held by a.n (40%), b.n (7.5%)":             sc.explainGroupWait(large, holder),
		"it is the turn of large.n in the group gpu, which is held by a.n (40%), b.n (7.5%)": sc.explainGroupWait(small, large),
		"it is the turn of whole.n in the group other":                                       sc.explainGroupWait(add("next", "other", 0, capacity.PhaseNoProcess), whole),

		"40% of the group gpu, awaited by large.n, small.n": sc.explainGroupHold(holder.replica.function),
		"the group other, awaited by next.n":                sc.explainGroupHold(whole.replica.function),
		"":                                                  sc.explainGroupHold(large.replica.function),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
