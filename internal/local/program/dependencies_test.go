package program

import (
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

func TestMembersCanNeedEachOtherIfTheirSharesFit(t *testing.T) {
	for share, fits := range map[float64]bool{0.7: true, 0.71: false, 0: false} {
		b := &Definition{Ref: function.Ref{Name: "b"}, Spec: function.Spec{Group: "gpu", GroupShare: share}}
		a := &Definition{Ref: function.Ref{Name: "a"}, Source: &stack.Function{}, Spec: function.Spec{Group: "gpu", GroupShare: 0.3, DependsOn: []function.Ref{b.Ref}}}
		all := Stack{Functions: []*Definition{a, b}}
		all.checkGroupConflicts()
		if (len(all.errs) == 0) != fits {
			t.Errorf("0.3 and %v: got %v", share, all.errs)
		}
	}
}
