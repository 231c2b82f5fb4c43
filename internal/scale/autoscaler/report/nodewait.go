package report

import (
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// nodeWaitProblem describes the pods for which no node has room. It is only for the summary, because the provider sends an
// Event. A pod that has failed, or a silent node, is more urgent. A failed version has its own text.
func nodeWaitProblem(c *measure.Snapshot) []replicaProblem {
	if c.Function.Spec.Stopped || c.Function.FailedVersion.Cause != "" {
		return nil
	}
	var waiting []*function.Pod
	for _, p := range c.Pods {
		switch info := p.Info(); {
		case p.State() == fleet.PodStopping:
		case info.Failure != "", info.UnreachableNode != "":
			return nil
		case info.Reason == function.ReasonUnschedulable:
			waiting = append(waiting, info)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	text := function.NodeWaitRemedy
	if message := excerpt(waiting[0].Message, maxDetailsLength); message != "" {
		text = strings.TrimSuffix(message, ".") + ". " + text
	}
	return []replicaProblem{{
		label:    "Node",
		headline: format.Replicas(len(waiting)) + format.Plural(len(waiting), " waits", " wait") + " for a node",
		text:     text,
	}}
}
