package measure

import (
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// describePods returns what a scale-down needs to know of the single pods.
func (c *reading) describePods() policy.Pods {
	r := policy.Pods{
		OldVersion: c.Function.OldVersion, Requests: c.Requests, Ejected: c.Unhealthy, Sessions: c.Sessions.Enabled, MayEndSessions: c.Sessions.Blocker != "",
		MayCutCalls: c.Function.Kind != function.KindProcess && !c.Function.Fixed && c.deletionMayCutCalls(),
	}
	if r.Sessions || r.MayCutCalls {
		r.All, r.InRollout = c.describeReplicas(), c.inRollout()
	}
	return r
}

// deletionMayCutCalls reports whether the function gets asynchronous calls, and has a pod that might not finish them
// after its deletion. If the user has limited that time with shutdown_timeout, weir does not add to it.
func (c *reading) deletionMayCutCalls() bool {
	return c.LongestCall() > 0 && slices.ContainsFunc(c.Pods, func(p *fleet.Pod) bool {
		counters := c.LatestCounters(p)
		mayHaveCalls := p.State() == fleet.PodStarted || p.State() == fleet.PodStarting && c.CallsIn(p) > 0
		return mayHaveCalls && !counters.ByShutdownTimeout && drainAdvice(p.Info(), counters.Counters) != ""
	})
}

// inRollout reports whether a Deployment would spread a reduction over its ReplicaSets, whatever the deletion costs.
func (c *reading) inRollout() bool {
	pods := c.Replicas()
	return slices.ContainsFunc(pods, func(p *fleet.Pod) bool { return p.Info().Controller != pods[0].Info().Controller })
}

func (c *reading) describeReplicas() (all []policy.Replica) {
	first := 0
	if c.Demand.FixedOrder && len(c.Pods) > 0 {
		first = ordinalOf(slices.MinFunc(c.Pods, func(a, b *fleet.Pod) int { return ordinalOf(a.Info()) - ordinalOf(b.Info()) }).Info())
	}
	for _, p := range slices.SortedFunc(slices.Values(c.Replicas()), fleet.OldestFirst) {
		info := p.Info()
		all = append(all, policy.Replica{
			Name: info.Name, Created: info.Created, Position: ordinalOf(info) - first, Calls: c.CallsIn(p), Draining: info.Draining,
			Serves:      p.State() == fleet.PodStarted && p.Status().Condition != fleet.ConditionFailed && !slices.Contains(c.Unhealthy, info.Name),
			HasSessions: c.Sessions.Left[info.Name] > 0, Works: info.BusyReason != "", IsHome: info.Name == c.Sessions.home,
		})
	}
	return all
}

// ordinalOf returns the number in the name of a StatefulSet's pod.
func ordinalOf(p *function.Pod) int {
	n, _ := strconv.Atoi(p.Name[strings.LastIndexByte(p.Name, '-')+1:])
	return n
}
