package policy

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestSlowReplicasStayLonger(t *testing.T) {
	for name, c := range map[string]struct {
		start  time.Duration
		change func(*function.Spec)
		stays  time.Duration
	}{
		"unknown start":   {0, nil, StableWindow / 5},
		"quick start":     {time.Second, nil, StableWindow / 5},
		"slow start":      {time.Minute, nil, 4 * time.Minute},
		"very slow start": {time.Hour, nil, maxReplicaRetentionTime},
		"rps":             {time.Minute, func(s *function.Spec) { s.Type = function.ScaleTypeRPS }, 4 * time.Minute},
		"down-window":     {time.Minute, func(s *function.Spec) { s.DownWindow = 30 * time.Second }, StableWindow/5 + 30*time.Second},
		"down-window off": {time.Minute, func(s *function.Spec) { s.DownWindowOff = true }, StableWindow / 5},
		"zero-after":      {time.Minute, func(s *function.Spec) { s.ScaleToZero, s.ZeroAfter = true, 90*time.Second }, 90 * time.Second},
	} {
		spec := target10()
		if c.change != nil {
			c.change(spec)
		}
		s := newSimulation(t, spec, 5)
		s.d.StartTime, s.d.Running, s.d.Rate = c.start, 50, 50
		s.run(3 * time.Minute)
		s.d.Running, s.d.Rate = 0, 0
		began := s.now
		for s.step(time.Second).Replicas == 5 && s.now.Sub(began) < time.Hour {
		}
		if got := s.now.Sub(began); (got - c.stays).Abs() > TickInterval {
			t.Errorf("%s: all replicas stayed for %s, expected %s", name, got, c.stays)
		}
	}
}

func TestReserveHasOnlyReplicasThatWereInUse(t *testing.T) {
	s := steadySimulation(t, target10(), 3, 30)
	s.d.StartTime, s.d.Running = time.Minute, 60
	s.step(time.Second)
	s.d.Running = 0
	s.run(2 * time.Second)
	if s.last.Replicas > 4 {
		t.Fatalf("one busy second added replicas: %s", s.last.Explain())
	}
	s.d.Running, s.d.Waiting = 30, 150
	s.run(10 * time.Second)
	s.d.Running, s.d.Waiting = 2, 0
	const want = "keeps 3 replicas because they were in use in the last 4m, and a new one takes 1m to start | Load: 2 requests running | Target: 10 per replica | Needed: 1 replica"
	if got := s.run(2 * time.Minute).Summary(SummaryContext{}).String(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
