package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// After one request has finished, 60 wait for pods that take 5 each. Long ones need a slot each, short ones share them.
func TestReplicasFollowTheDurationOfRequests(t *testing.T) {
	for _, async := range []bool{false, true} {
		for takes, want := range map[time.Duration]int{12 * time.Second: 12, 3 * time.Second: 6, 100 * time.Millisecond: 1} {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, capacitySpec(), 1)
				backlog := c.setBacklog(0)
				c.run(func(*Autoscaler) {
					wait(2 * policy.StableWindow)
					c.setLoad(1)
					wait(takes)
					c.setLoad(0)
					c.mu.Lock()
					c.pods["f-0"].Requests++
					c.mu.Unlock()
					wait(policy.PanicWindow)
					for i := range 10 {
						if async {
							backlog.Store(60)
						} else {
							c.mu.Lock()
							c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Waiting: 60, WaitingSeconds: float64(60 * (i + 1))}}
							c.mu.Unlock()
						}
						wait(TickInterval)
					}
					if c.replicas() != want {
						t.Errorf("async %t, %s each: %d replicas, want %d: wrote %s", async, takes, c.replicas(), want, c.written())
					}
				})
			})
		}
	}
}
