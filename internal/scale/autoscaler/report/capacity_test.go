package report

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

func TestSummaryWithRoom(t *testing.T) {
	slept, waits := function.MemoryStatus{SleptFor: "b"}, function.MemoryStatus{SleptFor: "b", Waiting: "WHY"}
	for _, c := range []struct {
		memory                        function.MemoryStatus
		replicas, started, hibernated int
		want                          string
	}{
		{function.MemoryStatus{}, 0, 0, 0, "USUAL"},
		{function.MemoryStatus{EarlySleeps: 1}, 1, 1, 1, "USUAL"},
		{slept, 0, 0, 0, "slept early to make room for b"},
		{slept, 1, 1, 1, "slept early to make room for b | Scaling: USUAL"},
		{slept, 1, 0, 0, "USUAL"},
		{waits, 1, 0, 0, "waiting to start, because WHY"},
		{waits, 1, 1, 1, "waiting to wake, because WHY"},
		{waits, 2, 1, 0, "a replica waits, because WHY | Scaling: USUAL"},
	} {
		fn := &function.Function{Memory: c.memory, Replicas: c.replicas, Hibernation: function.Hibernation{Replicas: c.hibernated}}
		if got := oneLine(withCapacityReason(policy.Summary{Headline: "USUAL"}, fn, c.started)); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	if got := oneLine(withCapacityReason(policy.Summary{Headline: "USUAL"}, &function.Function{Reason: function.ReasonOutOfMemory, Message: "KILLED"}, 0)); got != "KILLED" {
		t.Errorf("after an OOM kill: got %q", got)
	}
}

func TestSummaryNamesARecentOOMKill(t *testing.T) {
	at := time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC)
	const killed = "USUAL; OOM kill 5m ago | Out of memory: Pod p ran out of memory at 2026-05-04T03:02:01Z, and was killed (OOMKilled). Raise its memory limit"
	const parent = ". If it stayed below its limit, the pod or the node has run out."
	for _, c := range []struct {
		maxInflight int
		ago         time.Duration
		want        string
	}{
		{0, 5 * time.Minute, killed + ", or let fewer requests run at once: set fwatchdog's max_inflight, with max_queue so that the others wait" + parent},
		{4, 5 * time.Minute, killed + ", or let fewer requests run at once: lower max_inflight from 4, with max_queue so that the others wait" + parent},
		{1, 5 * time.Minute, killed + parent},
		{0, time.Hour, "USUAL"},
	} {
		kill := function.OOMKill{At: at, Pod: "p", MaxInflight: c.maxInflight}
		if got := oneLine(withOOMKill(policy.Summary{Headline: "USUAL"}, kill, at.Add(c.ago))); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestEarlyStopIsNoChangeByAUser(t *testing.T) {
	var l activityLog
	l.observe(time.Unix(0, 0), &policy.Demand{Replicas: 1}, 0)
	for _, now := range []time.Time{time.Unix(1, 0), time.Unix(2, 0)} {
		l.observePreemption(now, &function.Function{Memory: function.MemoryStatus{SleptFor: "b"}})
		l.observe(now, &policy.Demand{}, 0)
	}
	if len(l.changes) != 1 || l.changes[0].Summary != "slept early to make room for b" {
		t.Errorf("changes: %+v", l.changes)
	}
}

// oneLine puts the headline and the facts on one line.
func oneLine(m policy.Summary) string {
	text := m.Headline
	for _, f := range m.Facts {
		text += " | " + f.Label + ": " + f.Text
	}
	return text
}
