package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// oneLine puts the headline and the facts on one line.
func oneLine(m policy.Summary) string {
	text := m.Headline
	for _, f := range m.Facts {
		text += " | " + f.Label + ": " + f.Text
	}
	return text
}

func TestSummaryOfARunningAutoscaler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 0)
		c.run(func(a *Autoscaler) {
			expect := func(want string) {
				t.Helper()
				if got := explain(a, c).Summary; got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			}
			report := func(d fleet.Demand) {
				c.mu.Lock()
				defer c.mu.Unlock()
				d.Function = "f.ns"
				c.report.Functions = []fleet.Demand{d}
			}
			expect("no decision yet; the first one follows in a second")
			wait(TickInterval)
			c.setReplicas(1)
			expect("1 replica, just woken")
			wait(10 * time.Second)
			report(fleet.Demand{LastWake: time.Now(), NeededBy: "shop.ns"})
			wait(20 * time.Second)
			expect("scales to zero in 40s unless it is used")
			report(fleet.Demand{Waiting: 1, WaitingSeconds: 1, LastStart: time.Now(), Awaits: "db.ns"})
			wait(TickInterval)
			expect("requests wait for the dependency db.ns to start")
			if got := a.reporter.Activities("")["f.ns"].Summary; got != explain(a, c).Summary {
				t.Errorf("the dashboard gets %q", got)
			}
		})
	})
}
