package measure

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Snapshot is all that is known of a function at one moment. Nobody changes it.
type Snapshot struct {
	Input
	Now      time.Time
	Function *function.Function
	Pods     []*fleet.Pod

	// Demand is the input of the policy.
	Demand policy.Demand
	// Counters are those of the pods that were read, by UID.
	Counters map[string]PodCounters
	// Requests has the present requests in each pod, by name.
	Requests map[string]int
	// Rejected counts the requests that gateways and pods have rejected since their last readings.
	Rejected float64
	// Unhealthy has the sorted names of the pods that only fail.
	Unhealthy  []string
	Sessions   Sessions
	Observers  ObserverLoad
	Failures   Failures
	MemoryWait MemoryWait

	// ReadErr is the error of a pod whose counters could not be read, or nil.
	ReadErr error
	// Blocked is nil unless a pod that serves has been unread for long.
	Blocked *UnreadPod
	// OutdatedPod is the name of a pod whose fwatchdog lacks a metric that the load needs, or "".
	OutdatedPod string

	last, next *History
}

// History returns the argument for the function's next Meter.Read.
func (c *Snapshot) History() *History { return c.next }

// PreviousCounters returns the last reading of each pod before this Snapshot, by UID.
func (c *Snapshot) PreviousCounters() map[string]PodCounters { return c.last.pods }

// LatestCounters are those of an earlier Snapshot if the pod is not in the sample. They are zero if it was never read.
func (c *Snapshot) LatestCounters(p *fleet.Pod) PodCounters {
	if counters, wasRead := c.Counters[p.Info().UID]; wasRead {
		return counters
	}
	return c.last.pods[p.Info().UID]
}

// LastUse returns when a pod last had a request.
func (c *Snapshot) LastUse(p *function.Pod) time.Time {
	used := order.Latest(c.Counters[p.UID].LastStart, c.next.observed[p.Name].last.LastActive)
	for _, g := range c.Gateways {
		used = order.Latest(used, g.Demand.Pods[p.Name].LastSuccess)
	}
	return used
}

// CallsIn returns how many asynchronous calls the gateways have in a pod.
func (c *Snapshot) CallsIn(p *fleet.Pod) (n int) {
	for _, g := range c.Gateways {
		if reported := g.Demand.Pods[p.Info().Name]; reported.UID == p.Info().UID {
			n += reported.AsyncCalls
		}
	}
	return n
}

// LongestCall returns the duration of the function's longest recent asynchronous call, or 0 if it has had none.
func (c *Snapshot) LongestCall() (longest time.Duration) {
	for _, g := range c.Gateways {
		longest = max(longest, time.Duration(g.Demand.LongestCallSeconds*float64(time.Second)))
	}
	return longest
}

// Replicas returns the pods that are not leaving, in a new slice.
func (c *Snapshot) Replicas() []*fleet.Pod {
	return slices.DeleteFunc(slices.Clone(c.Pods), func(p *fleet.Pod) bool { return p.State() == fleet.PodStopping || p.Info().Retired })
}
