package report

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

func TestOnlyAFunctionThatSleepsIsAwakeFromSomeTime(t *testing.T) {
	sunday := time.Date(2027, 1, 3, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		sleeps bool
		min    int // of the window
		want   string
	}{
		{sleeps: true, min: 1, want: "; awake from Mon 08:00 UTC"},
		{min: 1},
		{min: 3, want: "; working hours from Mon 08:00 UTC"},
	} {
		window := function.Window{Begin: function.TimeOfDay(8 * time.Hour), End: function.TimeOfDay(18 * time.Hour), Location: time.UTC, Min: c.min}
		window.Days[time.Monday] = true
		fn := &function.Function{Spec: function.Spec{Min: 1, ScaleToZero: c.sleeps, WorkingHours: function.WorkingHours{window}}}
		if got := withWorkingHours(policy.Summary{}, fn, sunday).Headline; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
