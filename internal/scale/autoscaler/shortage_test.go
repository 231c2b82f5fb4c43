package autoscaler

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

var shortageTexts = map[string]string{
	"memory": "memory; raise the memory limit, or for a leak set handler_max_requests",
	"fds":    "file descriptors; raise ulimit -n, or for a leak set handler_max_requests",
	"pids":   "processes; raise the process limit, or for a leak set handler_max_requests",
	"disk":   "disk space; delete files, or use a larger volume",
}

func TestSummaryNamesWhatRequestsAtTheGatewayWaitFor(t *testing.T) {
	for resource, text := range shortageTexts {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			c.run(func(a *Autoscaler) {
				play := func(lacks string, waiting int, d time.Duration) string {
					c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, LacksResources: lacks != "", Lacks: contract.Resource(lacks)})
					for range d / time.Second {
						c.mu.Lock()
						demand := fleet.Demand{Function: c.fn.Ref.String(), Waiting: waiting}
						for _, before := range c.report.Functions {
							demand.WaitingSeconds = before.WaitingSeconds + float64(waiting)
						}
						c.report.Functions = []fleet.Demand{demand}
						c.mu.Unlock()
						wait(time.Second)
					}
					return explain(a, c).Summary
				}
				if got := play(resource, 0, 2*time.Second); strings.Contains(got, text) {
					t.Errorf("while no request waits: %q", got)
				}
				if got := play(resource, 1, 2*time.Second); got != "requests wait for "+text {
					t.Errorf("while one waits: %q", got)
				}
				if got := play("", 1, 2*time.Second); got != "requests wait for "+text {
					t.Errorf("while the pod is ready for a moment: %q", got)
				}
				if got := play("", 1, 10*time.Second); strings.Contains(got, text) {
					t.Errorf("afterwards: %q", got)
				}
			})
		})
	}
}

func TestSummaryNamesALastingShortage(t *testing.T) {
	for resource, text := range shortageTexts {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			c.run(func(a *Autoscaler) {
				for _, seconds := range []float64{1, 5, 0} {
					c.mu.Lock()
					c.pods["f-0"].Shortage = contract.Resource(resource)
					c.pods["f-0"].ShortageSeconds = seconds
					c.mu.Unlock()
					wait(2 * time.Second)
					got := explain(a, c).Summary
					if named := got == "f-0 is short of "+text; named != (seconds == 5) {
						t.Errorf("after %g s: %q", seconds, got)
					}
				}
			})
		})
	}
}

func TestSummaryNamesTheLimitAfterOOMKills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.run(func(a *Autoscaler) {
			for _, limit := range []int{4, 0} {
				c.mu.Lock()
				c.pods["f-0"].OOMLimit = limit
				c.pods["f-0"].SuggestedInflight = limit / 2
				c.mu.Unlock()
				wait(2 * time.Second)
				got := fmt.Sprint(explain(a, c))
				for _, text := range []string{"f-0 limits its requests after repeated OOM kills", "to 4 at once", "set max_inflight to 2"} {
					if strings.Contains(got, text) != (limit > 0) {
						t.Errorf("%q with a limit of %d: %s", text, limit, got)
					}
				}
			}
		})
	})
}
