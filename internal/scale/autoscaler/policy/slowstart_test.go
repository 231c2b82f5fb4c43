package policy

import (
	"testing"
	"time"
)

func trickle(second int) int { return 1 + second/3 }

func TestRequestsDuringASlowStart(t *testing.T) {
	for name, c := range map[string]struct {
		service time.Duration
		waiting func(second int) int
		want    int
	}{
		"trickle":                  {200 * time.Millisecond, trickle, 2},
		"trickle of 1 s":           {time.Second, trickle, 3},
		"trickle of long requests": {time.Minute, trickle, 20},
		"trickle without a timing": {0, func(second int) int { return 1 + second/6 }, 10},
		"burst":                    {200 * time.Millisecond, func(int) int { return 15 }, 15},
		"burst of three seconds":   {200 * time.Millisecond, func(second int) int { return 5 * min(3, 1+second) }, 15},
		"burst in a trickle":       {200 * time.Millisecond, func(second int) int { return trickle(second) + 10*min(1, second/50) }, 12},
	} {
		for _, lacksNode := range []bool{false, true} {
			s := oneSlotSimulation(t, c.service)
			s.d.Started = 0
			got := s.peakDuring(60, func(second int) {
				s.d.LacksNode = lacksNode && second < 30 // the model then loads
				s.setWaiting(c.waiting(second))
			})
			if got != c.want {
				t.Errorf("%s, lacks a node %t: %d replicas, want %d: %s", name, lacksNode, got, c.want, s.last.Explain())
			}
		}
	}
}

func TestClientsThatJoinOneByOneGetThePodsThatTheyHaveNeededBefore(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		// Ten requests have run at once for busySeconds, ago before the start.
		busySeconds int
		ago         time.Duration
		lacksNode   bool
		want        int
	}{
		"an hour ago":                  {busySeconds: 90, ago: time.Hour, want: 10},
		"a week ago":                   {busySeconds: 90, ago: 7 * day, want: 10},
		"a month ago":                  {busySeconds: 90, ago: 30 * day, want: 2},
		"only for the line of a start": {busySeconds: 5, ago: time.Hour, want: 2},
		"each pod would need a node":   {busySeconds: 90, ago: time.Hour, lacksNode: true, want: 2},
	} {
		s := oneSlotSimulation(t, 300*time.Millisecond)
		s.peakDuring(60, func(int) {})
		s.peakDuring(c.busySeconds, func(int) { s.d.Running = 10 })
		s.peakDuring(120, func(int) { s.d.Running = 0 })
		s.decide(c.ago)
		s.d.Replicas, s.d.Started, s.d.LacksNode = 1, 0, c.lacksNode
		if got := s.peakDuring(60, func(second int) { s.setWaiting(trickle(second)) }); got != c.want {
			t.Errorf("%s: %d replicas, want %d: %s", name, got, c.want, s.last.Explain())
		}
	}
}

func TestClientsThatLackedPodsGetThemAtTheNextStart(t *testing.T) {
	for name, c := range map[string]struct {
		// waiting is the line in the seconds after the first pod has started.
		waiting func(second int) int
		want    int
	}{
		"clients that go on":   {func(int) int { return 8 }, 10},
		"a line that finishes": {func(second int) int { return max(0, 8-second) }, 2},
	} {
		s := oneSlotSimulation(t, 300*time.Millisecond)
		start := func() int {
			s.d.Replicas, s.d.Started = 1, 0
			return s.peakDuring(30, func(second int) { s.setWaiting(trickle(second)) })
		}
		s.d.Started = start()
		s.peakDuring(20, func(second int) {
			s.d.Running = 2
			s.setWaiting(c.waiting(second))
		})
		s.setWaiting(0)
		s.peakDuring(180, func(int) { s.d.Running = 0 })
		if got := start(); got != c.want {
			t.Errorf("%s: %d replicas, want %d: %s", name, got, c.want, s.last.Explain())
		}
	}
}

func TestRequestsThatCannotWaitForASecondStartCount(t *testing.T) {
	for hold, want := range map[time.Duration]int{2 * time.Minute: 11, 3 * time.Minute: 2} {
		s := oneSlotSimulation(t, 200*time.Millisecond)
		s.d.Started, s.d.StartTime, s.d.HoldTimeout = 0, 75*time.Second, hold
		if got := s.peakDuring(75, func(second int) { s.setWaiting(trickle(second)) }); got != want {
			t.Errorf("hold timeout %v: %d replicas, want %d: %s", hold, got, want, s.last.Explain())
		}
	}
}

func TestFewTimedRequestsDoNotShortenTheLineOfAStart(t *testing.T) {
	s := oneSlotSimulation(t, time.Millisecond)
	s.d.Started = 0
	s.d.ServiceIsGuess = true
	if got := s.peakDuring(50, func(second int) { s.setWaiting(1 + second/5) }); got != 10 {
		t.Errorf("%d replicas: %s", got, s.last.Explain())
	}
}

func TestLineOfASlowStartAddsNoReplicasAfterIt(t *testing.T) {
	s := oneSlotSimulation(t, 2*time.Second)
	s.d.Started = 0
	before := s.peakDuring(300, func(second int) { s.setWaiting(1 + second/20) })
	s.d.Started = before
	s.d.Running = 1
	if after := s.peakDuring(30, func(second int) { s.setWaiting(15 - second/2) }); after > 2 {
		t.Errorf("%d replicas before the first pod, and %d after it: %s", before, after, s.last.Explain())
	}
}
