package policy

import (
	"strings"
	"testing"
	"time"
)

func TestSlimFaasKeepsItsReplicasAtStartWhileRequestsCome(t *testing.T) {
	for name, c := range map[string]struct {
		keepsAtStart, scaleToZero bool
		whileUsed, whenIdle       int
	}{
		"SlimFaas":                {keepsAtStart: true, scaleToZero: true, whileUsed: 3, whenIdle: 0},
		"SlimFaas with a minimum": {keepsAtStart: true, whileUsed: 3, whenIdle: 1},
		"weir/at-start":           {scaleToZero: true, whileUsed: 1, whenIdle: 0},
	} {
		t.Run(name, func(t *testing.T) {
			spec := zeroAfter10m()
			spec.AtStart = 3
			spec.SlimFaas.KeepsAtStart = c.keepsAtStart
			spec.ScaleToZero = c.scaleToZero
			s := newSimulation(t, spec, 5)
			for range 3 {
				s.d.LastStart = s.now
				s.run(9 * time.Minute)
				s.want(c.whileUsed, ReasonSteady)
			}
			headline := s.last.Summary(SummaryContext{}).Headline
			if strings.Contains(headline, "SlimFaas/ReplicasAtStart") != c.keepsAtStart {
				t.Errorf("got the headline %q", headline)
			}
			if d := s.run(2 * time.Minute); d.Replicas != c.whenIdle {
				t.Errorf("%d replicas after the idle time, want %d", d.Replicas, c.whenIdle)
			}
		})
	}
}

func TestSlimFaasAddsItsReplicasAtStartOnceWhenRequestsBegin(t *testing.T) {
	spec := zeroAfter10m()
	spec.AtStart, spec.SlimFaas.KeepsAtStart, spec.ScaleToZero = 3, true, false
	s := newSimulation(t, spec, 1)
	want := func(when string, replicas int) {
		t.Helper()
		if d := s.run(time.Minute); d.Replicas != replicas {
			t.Fatalf("%s: %d replicas, want %d: %s", when, d.Replicas, replicas, d.Explain())
		}
	}
	for range 2 {
		want("without requests", 1)
		s.d.LastStart = s.now
		want("after a request", 3)
		s.d.Replicas, s.d.Started, s.d.LastStart = 1, 1, s.now
		want("after they were removed", 1)
		s.run(time.Hour)
	}
}
