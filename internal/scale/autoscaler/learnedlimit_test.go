package autoscaler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// The leader may get no requests itself, so it learns the limit of an of-watchdog from the reports.
func TestAutoscalerUsesLimitThatAGatewayLearned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		pod := c.entry().Pods()[0]
		pod.SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true})
		c.report.Functions = []fleet.Demand{{Function: c.fn.Ref.String(), Pods: map[string]fleet.PodDemand{"f-0": {UID: "f-0", Limit: 2}}}}
		c.run(func(*Autoscaler) { wait(3 * time.Second) })
		if limit := pod.ConcurrencyLimit(); limit != 2 {
			t.Errorf("the pod's limit is %d, want 2", limit)
		}
	})
}
