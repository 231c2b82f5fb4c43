package measure

import (
	"context"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// measureDemand sets Demand. If all is true it reads every pod instead of a sample.
func (c *reading) measureDemand(ctx context.Context, all bool) {
	backlog := c.meter.Backlog(c.Function.Ref)
	c.Demand = policy.Demand{
		Replicas: c.Function.Replicas, PeersRead: c.PeersRead, ExternallyScaled: c.Function.ExternallyScaled, Fixed: c.Function.Fixed, NeverScaled: c.Function.NeverScaled,
		Created: c.Function.Created, LastEnd: c.next.lastEnd, Failing: c.Function.StartFailure() != "", Dependents: c.Dependents,
		StartTime: c.last.starts.typical, Backlog: float64(backlog.Ready), HeldBacklog: float64(backlog.Held), CallsPerPod: backlog.PerPod,
		CallsAfterOOMKill: backlog.AfterOOMKill,
	}
	watchdogs, others := c.classifyPods()
	c.addGatewayDemand()
	c.addForwardedRequests(others)
	c.addProxiedLoad(ctx)
	c.addWatchdogLoad(ctx, watchdogs, all)
	c.capMeansAtOpenRequests()
	c.addObserverLoadToDemand()
	d := &c.Demand
	d.ZeroBlocker = findScaleToZeroBlocker(c.Function, c.Pods)
	c.addPodStates()
	c.addConcurrencyLimit()
	c.findSaturation()
	d.Sessions = c.sessionDemand()
	c.countLostPods()
	c.findStall()
	c.Unhealthy = unhealthyPods(c.Pods, c.Gateways, d.Replicas-d.Lost)
	d.Unhealthy, d.FixedOrder = len(c.Unhealthy), c.Function.Kind == function.KindStatefulSet
	if c.Function.Hibernation.Keeps && d.Started > 0 {
		d.HibernateAfter = c.Function.Hibernation.After
	}
	draining := 0
	for _, p := range c.Pods {
		if p.State() == fleet.PodStarted && p.Info().Draining {
			draining++
		}
	}
	d.Started -= min(draining, max(0, d.Started-d.Replicas)) // these are no replicas any more, and must not hide a burst
	d.Pods = c.describePods()
}

// addPodStates counts the pods that serve, start or are in use.
func (c *reading) addPodStates() {
	d := &c.Demand
	for _, p := range c.Pods {
		info := p.Info()
		d.LacksNode = d.LacksNode || info.Reason == function.ReasonUnschedulable
		switch p.State() {
		case fleet.PodStopping:
			continue
		case fleet.PodStarted:
			d.Started++
			d.Calls += float64(c.CallsIn(p))
		case fleet.PodStarting:
			d.StartupLeft = max(d.StartupLeft, info.StartupDeadline.Sub(c.Now))
		}
		if info.BusyReason != "" {
			d.Working++
			d.BusyReason = info.BusyReason
		}
		if c.Requests[info.Name] > 0 || c.hasLight[info.Name] || c.Counters[info.UID].Light > 0 {
			d.Busy = append(d.Busy, info.Name)
			if !d.UnreadyBusy && c.Function.Kind == function.KindDeployment && !info.Ready {
				d.DrainAdvice = drainAdvice(info, c.Counters[info.UID].Counters)
				d.UnreadyBusy = d.DrainAdvice != ""
			}
		}
	}
}

// addConcurrencyLimit sets the mean limit of the pods that have one. Another gateway may have learned it.
func (c *reading) addConcurrencyLimit() {
	var sum, limited int
	for _, p := range c.Pods {
		for _, g := range c.Gateways {
			if reported := g.Demand.Pods[p.Info().Name]; reported.UID == p.Info().UID && p.LearnedLimit() == 0 {
				p.RecordLearnedLimit(reported.Limit)
			}
		}
		n := p.ConcurrencyLimit()
		if n == 0 && hasProxiedWatchdog(p) {
			n = c.LatestCounters(p).MaxInflight
		}
		if n > 0 {
			sum += n
			limited++
		}
	}
	if limited > 0 {
		c.Demand.MaxInflight = max(1, sum/limited)
	}
}

// capMeansAtOpenRequests removes an error of measurement. Pods and gateways are read at slightly different times, so one request
// may measure as 1.001, and get two replicas. But while no request ends, their number only grows, so its mean is at most the present one.
func (c *reading) capMeansAtOpenRequests() {
	d := &c.Demand
	if c.anyEnded || c.Rejected > 0 || !d.Complete || d.UnreadPods > 0 {
		return
	}
	open := 0
	for _, g := range c.Gateways {
		open += g.Demand.Waiting
	}
	for _, n := range c.Requests {
		open += n
	}
	if mean := d.Running + d.Queued + d.Waiting; open > 0 && mean > float64(open) {
		share := float64(open) / mean
		d.Running *= share
		d.Queued *= share
		d.Waiting *= share
	}
}

// classifyPods returns the pods whose counters can be read, and the UIDs of those that
// only the gateways know. A watchdog at a URL is among the latter, because the
// address of its metrics is unknown, and so is a pod that is lost or has failed. A pod that never responded has no load. Unless it
// is pending, it prevents scaling down until it has had zero-after to start.
func (c *reading) classifyPods() (watchdogs []*fleet.Pod, others map[string]bool) {
	others = map[string]bool{}
	for _, p := range c.Pods {
		info, status := p.Info(), p.Status()
		switch {
		case p.State() == fleet.PodStopping:
		case info.Observer != nil, isOnUnreachableNode(p), info.Failure != "" && p.State() != fleet.PodStarted:
			others[info.UID] = true
		case status.Kind == fleet.KindWatchdog && info.MetricsAddr != "":
			watchdogs = append(watchdogs, p)
		case status.Kind == fleet.KindWatchdog, status.Kind == fleet.KindNoWatchdog:
			others[info.UID] = true
		case info.Pending:
		case c.Now.Sub(info.Created) < c.Function.Spec.ZeroAfter:
			c.Demand.UnreadPods++
		}
	}
	return watchdogs, others
}
