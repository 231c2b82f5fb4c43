package autoscaler

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestSummaryWithRoom(t *testing.T) {
	slept, waits := function.Memory{SleptFor: "b"}, function.Memory{SleptFor: "b", Waiting: "WHY"}
	for _, c := range []struct {
		memory                        function.Memory
		replicas, started, hibernated int
		want                          string
	}{
		{function.Memory{}, 0, 0, 0, "USUAL"},
		{function.Memory{EarlySleeps: 1}, 1, 1, 1, "USUAL"},
		{slept, 0, 0, 0, "slept early to make room for b"},
		{slept, 1, 1, 1, "slept early to make room for b | Scaling: USUAL"},
		{slept, 1, 0, 0, "USUAL"},
		{waits, 1, 0, 0, "waiting to start, because WHY"},
		{waits, 1, 1, 1, "waiting to wake, because WHY"},
		{waits, 2, 1, 0, "a replica waits, because WHY | Scaling: USUAL"},
	} {
		fn := &function.Function{Memory: c.memory, Replicas: c.replicas, Hibernation: function.Hibernation{Replicas: c.hibernated}}
		if got := withRoom(summary{headline: "USUAL"}, fn, c.started).String(); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	if got := withRoom(summary{headline: "USUAL"}, &function.Function{Reason: function.OutOfMemory, Message: "KILLED"}, 0).String(); got != "KILLED" {
		t.Errorf("after an OOM kill: got %q", got)
	}
}

func TestEarlyStopIsNoChangeByAUser(t *testing.T) {
	var l activityLog
	l.observe(time.Unix(0, 0), &Demand{Replicas: 1}, 0)
	for _, now := range []time.Time{time.Unix(1, 0), time.Unix(2, 0)} {
		l.observeEarlyStop(now, &function.Function{Memory: function.Memory{SleptFor: "b"}})
		l.observe(now, &Demand{}, 0)
	}
	if len(l.changes) != 1 || l.changes[0].Summary != "slept early to make room for b" {
		t.Errorf("changes: %+v", l.changes)
	}
}
