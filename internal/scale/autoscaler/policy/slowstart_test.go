package policy

import (
	"testing"
	"time"
)

func TestRequestsDuringASlowStart(t *testing.T) {
	trickle := func(second int) int { return 1 + second/3 }
	for name, c := range map[string]struct {
		service time.Duration
		waiting func(second int) int
		// These are the replicas if nodes are free, and if a pod waits for one.
		onFreeNodes, withoutNode int
	}{
		"trickle":                      {200 * time.Millisecond, trickle, 20, 2},
		"trickle of long requests":     {time.Minute, trickle, 20, 20},
		"trickle without a timing":     {0, func(second int) int { return 1 + second/6 }, 10, 10},
		"clients that join one by one": {time.Second, func(second int) int { return min(10, trickle(second)) }, 10, 3},
		"burst":                        {200 * time.Millisecond, func(int) int { return 15 }, 15, 15},
		"burst of three seconds":       {200 * time.Millisecond, func(second int) int { return 5 * min(3, 1+second) }, 15, 15},
		"burst in a trickle":           {200 * time.Millisecond, func(second int) int { return trickle(second) + 10*min(1, second/50) }, 20, 12},
	} {
		for lacksNode, want := range map[bool]int{false: c.onFreeNodes, true: c.withoutNode} {
			s := oneSlotSimulation(t, c.service)
			s.d.Started = 0
			got := s.peakDuring(60, func(second int) {
				s.d.LacksNode = lacksNode && second < 30 // the model then loads
				s.setWaiting(c.waiting(second))
			})
			if got != want {
				t.Errorf("%s, lacks a node %t: %d replicas, want %d: %s", name, lacksNode, got, want, s.last.Explain())
			}
		}
	}
}

func TestFewTimedRequestsDoNotShortenTheLineOfAStart(t *testing.T) {
	s := oneSlotSimulation(t, time.Millisecond)
	s.d.Started = 0
	s.d.ServiceIsGuess = true
	s.d.LacksNode = true
	if got := s.peakDuring(50, func(second int) { s.setWaiting(1 + second/5) }); got != 10 {
		t.Errorf("%d replicas: %s", got, s.last.Explain())
	}
}

func TestLineThatWaitedForANodeAddsNoReplicasAfterTheStart(t *testing.T) {
	s := oneSlotSimulation(t, 2*time.Second)
	s.d.Started = 0
	s.d.LacksNode = true
	before := s.peakDuring(300, func(second int) { s.setWaiting(1 + second/20) })
	s.d.Started = before
	s.d.LacksNode = false
	s.d.Running = 1
	if after := s.peakDuring(30, func(second int) { s.setWaiting(15 - second/2) }); after > 2 {
		t.Errorf("%d replicas before the first pod, and %d after it: %s", before, after, s.last.Explain())
	}
}
