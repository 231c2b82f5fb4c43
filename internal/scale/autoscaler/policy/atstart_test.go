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
