package policy

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func (s *simulation) wantFact(label, text string) {
	s.t.Helper()
	facts := s.last.Summary(SummaryContext{}).Facts
	if !slices.ContainsFunc(facts, func(f SummaryRow) bool { return f.Label == label && strings.Contains(f.Text, text) }) {
		s.t.Errorf("no %q under %q in %q", text, label, facts)
	}
}

func TestStalledWorkKeepsOnlyTheMinimum(t *testing.T) {
	s := oneSlotSimulation(t, time.Second)
	s.spec.ScaleToZero = true
	s.spec.ZeroAfter = time.Minute
	s.d.Started = 0
	s.d.Backlog = 600
	s.setWaiting(5)
	s.peakDuring(10, func(int) {})
	s.want(20, ReasonSteady)

	s.d.Stalled = StallCannotStart
	if peak := s.peakDuring(3600, func(int) {}); peak != 1 {
		t.Errorf("%d replicas although none can start", peak)
	}
	s.want(1, ReasonSteady)
	s.wantFact("Not counted", string(StallCannotStart))

	s.d.Stalled = ""
	s.decide(time.Second)
	s.want(20, ReasonPanic)
}

func TestAbandonedRequestsAddNoReplicas(t *testing.T) {
	s := oneSlotSimulation(t, time.Second)
	s.d.Replicas = 3
	s.d.Started = 3
	s.d.Running = 3
	s.d.Abandoned = 3
	s.d.Arrivals = 1
	s.setWaiting(1)
	s.run(2 * time.Minute)
	s.want(3, ReasonSteady)
	s.wantFact("Not counted", "abandoned requests")

	s.d.Arrivals = 8
	s.setWaiting(8)
	s.run(2 * time.Minute)
	s.want(8, ReasonSteady)
}

func TestBacklogThatEndsBeforeAPodCouldStart(t *testing.T) {
	for name, c := range map[string]struct {
		backlog func(second int) int
		// within is the seconds after which replicas must have been added, 0 for never.
		within int
	}{
		"ends in time":        {func(second int) int { return 90 - second }, 0},
		"arrives in 3 s":      {func(second int) int { return min(30*(second+1), 92-second) }, 0},
		"too long":            {func(second int) int { return 120 - second }, 1},
		"keeps growing":       {func(second int) int { return 2 * (second + 1) }, 6},
		"slower than thought": {func(second int) int { return 40 - second/20 }, 10},
	} {
		s := oneSlotSimulation(t, time.Second)
		s.d.StartTime = 100 * time.Second
		s.run(2 * time.Minute)
		seconds := c.within
		if seconds == 0 {
			seconds = 200
		}
		peak := s.peakDuring(seconds, func(second int) {
			backlog := c.backlog(second)
			s.d.Backlog = float64(max(0, backlog))
			s.d.Calls = float64(min(1, max(0, backlog+2)))
			s.d.Running = s.d.Calls
			s.d.Arrivals = s.d.Calls
			s.setWaiting(min(1, max(0, backlog+1)))
		})
		if added := peak > 1; added != (c.within > 0) {
			t.Errorf("%s: %d replicas after %d s: %s", name, peak, seconds, s.last.Explain())
		}
	}
}
