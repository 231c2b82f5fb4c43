package autoscaler

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestStatusNamesAWaitForANode(t *testing.T) {
	for name, test := range map[string]struct {
		version        function.FailedVersion
		failure        string // of the first pod
		headline, fact string
	}{
		"wake-up":     {headline: "2 replicas wait for a node", fact: "Insufficient nvidia.com/gpu. A node autoscaler"},
		"new version": {version: function.FailedVersion{Cause: function.ReasonUnschedulable}, headline: "the new version waits for a node; no replica serves"},
		"failed pod":  {failure: "ErrImagePull", headline: "ErrImagePull"},
	} {
		synctest.Test(t, func(t *testing.T) {
			spec := capacitySpec()
			spec.Min = 2
			c := newCluster(t, spec, 0)
			c.fn.FailedVersion = test.version
			c.change = func(p *function.Pod) *fleet.PodStatus {
				*p = function.Pod{Name: p.Name, UID: p.UID, Pending: true, Unscheduled: true, Reason: function.ReasonUnschedulable, Message: "0/1 nodes: Insufficient nvidia.com/gpu."}
				if p.Name == "f-0" && test.failure != "" {
					p.Reason = test.failure
					p.Failure = test.failure
				}
				return &fleet.PodStatus{State: fleet.PodStarting}
			}
			c.setReplicas(2)
			c.run(func(a *Autoscaler) {
				wait(2 * TickInterval)
				e := explain(a, c)
				if !strings.Contains(e.Summary, test.headline) || !strings.Contains(fmt.Sprint(e.Facts), test.fact) {
					t.Errorf("%s: %q, %v", name, e.Summary, e.Facts)
				}
			})
			if len(c.events) > 0 {
				t.Errorf("%s: the provider sends the Event, but there are also %v", name, c.events)
			}
		})
	}
}
