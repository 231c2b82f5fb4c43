package report

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The load says little about a function whose pods lack a resource, because hardly a request runs. So the summary leads
// with the resource: while requests wait for it, and while a pod stays above a threshold.

// minShortageSeconds is how long a pod must be above a threshold before that is reported. Garbage and bursts often
// exceed one for a moment.
const minShortageSeconds = 5

// resourceWait is when requests have last waited for a resource.
type resourceWait struct {
	resource contract.Resource
	at       time.Time
}

// findResourceWait returns the present wait. The readiness of a full pod changes with each request, so without one it returns
// previous, until that is a panic window old or no request waits.
func findResourceWait(c *measure.Snapshot, previous resourceWait) resourceWait {
	if c.Demand.WaitingInPods()+c.Demand.Queued+c.Demand.Waiting <= 0 {
		return resourceWait{}
	}
	for _, p := range c.Pods {
		lacks := p.Status().Lacks
		if lacks == contract.ResourceMemory && c.LatestCounters(p).HasAmpleMemory() {
			continue
		}
		if lacks != "" && p.State() == fleet.PodStarted {
			return resourceWait{resource: lacks, at: c.Now}
		}
	}
	if memory := c.MemoryWait; memory.At.After(previous.at) {
		previous = resourceWait{resource: contract.ResourceMemory, at: memory.At}
	}
	if c.Now.Sub(previous.at) >= policy.PanicWindow {
		return resourceWait{}
	}
	return previous
}

// oomLimitProblem describes the pod whose fwatchdog has the lowest limit after repeated OOM kills.
func oomLimitProblem(c *measure.Snapshot) []replicaProblem {
	var pod string
	var lowest measure.PodCounters
	for _, p := range c.Pods {
		counters := c.Counters[p.Info().UID]
		if counters.OOMLimit == 0 {
			continue
		}
		if pod == "" || counters.OOMLimit < lowest.OOMLimit {
			pod = p.Info().Name
			lowest = counters
		}
	}
	if pod == "" {
		return nil
	}
	return []replicaProblem{{
		reason:   "OOMLimit",
		label:    "Limited",
		headline: pod + " limits its requests after repeated OOM kills; raise the memory limit, or set max_inflight",
		text: fmt.Sprintf("%s has run out of memory repeatedly, so its fwatchdog limits requests to %d at once, and raises that as they fit. The others wait or get 503. "+
			"To avoid these kills, raise the memory limit, or set max_inflight to %d, with max_queue so that the others wait.",
			pod, lowest.OOMLimit, lowest.SuggestedInflight),
	}}
}

// shortageProblem describes the pod that has been above a threshold for the longest time. If requests wait for memory, the
// summary already says so, and how many replicas that takes.
func shortageProblem(c *measure.Snapshot, waitsFor contract.Resource) []replicaProblem {
	var pod string
	var longest measure.PodCounters
	for _, p := range c.Pods {
		if counters := c.Counters[p.Info().UID]; !counters.Asleep && counters.ShortageSeconds > longest.ShortageSeconds {
			pod = p.Info().Name
			longest = counters
		}
	}
	resource := longest.Shortage
	explained := resource == contract.ResourceMemory && waitsFor == resource
	if longest.ShortageSeconds < minShortageSeconds || explained {
		return nil
	}
	return []replicaProblem{{
		reason:   "ResourceShortage",
		label:    "Shortage",
		headline: fmt.Sprintf("%s is short of %s; %s", pod, resource.DisplayName(), resource.Remedy()),
		text: fmt.Sprintf("%s is short of %s, so it runs one request at a time or none, and the others wait or get 503. "+
			"Its log has the usage and the threshold. Unless you have set that threshold too low, %s.", pod, resource.DisplayName(), resource.Remedy()),
	}}
}
