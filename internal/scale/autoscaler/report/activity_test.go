package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

func TestActivityLog(t *testing.T) {
	t.Parallel()
	at := func(second int64) time.Time { return time.Unix(1e9+second, 0) }
	var l activityLog
	l.observe(at(0), &policy.Demand{}, 1000)
	l.observe(at(2), &policy.Demand{Replicas: 1, LastWake: at(1)}, 3)
	l.observe(at(2), &policy.Demand{Replicas: 1, Running: 2, Waiting: 4, Queued: 1}, 4)
	l.addChange(ReplicaChange{From: 1, To: 3, Why: "load"})
	l.observe(at(4), &policy.Demand{Replicas: 1}, 0) // the change is not visible yet
	l.observe(at(5), &policy.Demand{Replicas: 3}, 0)
	l.observe(at(6), &policy.Demand{Replicas: 2}, 0)

	a := l.snapshot(at(6), true)
	want := []ActivitySample{{}, {}, {2, 5, 7, 1, 0}, {2, 5, 0, 1, 0}, {Replicas: 1}, {Replicas: 3}, {Replicas: 2}}
	if !slices.Equal(a.Samples, want) || a.Rejected != 7 {
		t.Errorf("samples %v with %d rejected, want %v with 7", a.Samples, a.Rejected, want)
	}
	if !slices.EqualFunc(a.Changes, []string{"by a user", "load", "from zero"}, func(c ReplicaChange, why string) bool { return strings.Contains(c.Why, why) }) {
		t.Errorf("changes %+v", a.Changes)
	}

	for second := range int64(1000) {
		l.observe(at(7+second), &policy.Demand{Replicas: 2}, 0)
	}
	if a := l.snapshot(at(1006), true); len(l.samples) != 1 || len(a.Samples) != activityRetentionSeconds || a.Rejected != 0 {
		t.Errorf("idle: %d samples stored, %d returned, %d rejected", len(l.samples), len(a.Samples), a.Rejected)
	}
}
