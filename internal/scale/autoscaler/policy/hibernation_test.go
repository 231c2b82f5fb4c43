package policy

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestHibernatingFunctionKeepsOnlyItsMinimum(t *testing.T) {
	spec := &function.Spec{Min: 1, Max: 5, Type: function.ScaleTypeCapacity, Target: 1, Proportion: 1, ScaleToZero: true, ZeroAfter: 5 * time.Second, DownWindow: time.Hour}
	s := newSimulation(t, spec, 3)
	s.d.HibernateAfter, s.d.Running = spec.ZeroAfter, 3
	s.step(TickInterval)
	s.d.Running = 0
	for second := 1; second < 100; second++ {
		want := 1
		if second < 5 {
			want = 3
		}
		if d := s.step(TickInterval); d.Replicas != want {
			t.Fatalf("after %d idle seconds: %s, want %d replicas", second, d.Summary(SummaryContext{}), want)
		}
	}
	s.d.HibernateAfter = 0 // the handler was stopped instead
	if d := s.step(TickInterval); d.Replicas != 0 {
		t.Error(d.Summary(SummaryContext{}))
	}
}
