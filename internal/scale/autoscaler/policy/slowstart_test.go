package policy

import (
	"testing"
	"time"
)

// oneSlotSimulation has one replica with one slot. A request takes service.
func oneSlotSimulation(t *testing.T, service time.Duration) *simulation {
	spec := target10()
	spec.Target = 1
	s := newSimulation(t, spec, 1)
	s.d.MaxInflight = 1
	s.d.Service = service
	return s
}

// peakDuring decides once a second, and returns the highest replicas. No pod starts or stops.
func (s *simulation) peakDuring(seconds int, change func(second int)) (peak int) {
	for second := range seconds {
		change(second)
		s.d.Replicas = s.decide(time.Second).Replicas
		peak = max(peak, s.d.Replicas)
	}
	return peak
}

func (s *simulation) setWaiting(n int) {
	s.d.Waiting = float64(n)
	s.d.Open = n
}

func TestRequestsDuringASlowStart(t *testing.T) {
	trickle := func(second int) int { return 1 + second/3 }
	for name, c := range map[string]struct {
		service time.Duration
		waiting func(second int) int
		want    int
	}{
		"trickle":                  {200 * time.Millisecond, trickle, 2},
		"trickle of long requests": {time.Minute, trickle, 20},
		"trickle without a timing": {0, func(second int) int { return 1 + second/10 }, 10},
		"burst":                    {200 * time.Millisecond, func(int) int { return 15 }, 15},
		"burst of three seconds":   {200 * time.Millisecond, func(second int) int { return 5 * min(3, 1+second) }, 15},
		"burst in a trickle":       {200 * time.Millisecond, func(second int) int { return trickle(second) + 10*min(1, second/50) }, 12},
	} {
		s := oneSlotSimulation(t, c.service)
		s.d.Started = 0
		if got := s.peakDuring(100, func(second int) { s.setWaiting(c.waiting(second)) }); got != c.want {
			t.Errorf("%s: %d replicas, want %d: %s", name, got, c.want, s.last.Explain())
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

func TestBatchThatTurnsOutSlowGetsItsReplicas(t *testing.T) {
	s := oneSlotSimulation(t, 100*time.Millisecond)
	s.d.StartTime = time.Minute
	got := s.peakDuring(15, func(second int) {
		s.d.Backlog = 4
		s.d.Calls = 1
		s.d.Running = 1
		s.d.Service = max(100*time.Millisecond, time.Duration(second)*time.Second)
	})
	if got < 3 {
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
