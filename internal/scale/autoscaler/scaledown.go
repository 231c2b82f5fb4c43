package autoscaler

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Kubernetes kills a deleted pod after its grace period, but an asynchronous call may take an hour, and a session a day. So a
// function with either is scaled down in three steps, with at least a tick between them:
//
//  1. The surplus pods are marked as draining, and no gateway gives them new calls or sessions.
//  2. Those that have none left get the lowest deletion cost.
//  3. The replicas are reduced by these pods.
//
// The ticks let the other gateways and Kubernetes' controller see each change. The marks are in the pods, so a new leader
// goes on from them. The local provider needs this only for sessions, because it lets a replica finish its calls.

// drainPlan is one step of a scale-down. The names are sorted.
type drainPlan struct {
	// draining are the pods that should be marked. remark is true if the marks have to change for that.
	draining []string
	remark   bool
	// drained are the pods that a reduction should delete. sessions are the pods with sessions, which go last, even if a user
	// or another autoscaler reduces the replicas.
	drained, sessions []string
}

// drainState is the result of writing the last drainPlan.
type drainState struct {
	drained, sessions []string
	// forbidden: weir may not mark pods, so a reduction waits for a moment without calls.
	forbidden bool
}

// rankedPod is a pod that is not stopping, with what decides when it goes.
type rankedPod struct {
	*function.Pod
	// position: it stays as long as there are more replicas than this.
	position               int
	serves, busy, draining bool
	// inUse: it has sessions, or works without a request.
	inUse           bool
	calls, requests int
}

func (p *rankedPod) isDrained() bool { return p.draining && p.calls == 0 && !p.inUse }

// planDrain limits a reduction to the pods that can go now.
func (c *demandCollector) planDrain(d *policy.Decision) (plan drainPlan) {
	local := c.a.cfg.DrainPods == nil
	if c.sessions.blocker != "" {
		d.KeepForSessions(d.From)
	}
	if c.sessions.enabled || !local && c.deletionMayCutCalls() {
		plan = c.drainSurplus(d)
	}
	plan.sessions = c.sessions.pods()
	if local {
		for _, p := range c.pods {
			p.SetDraining(slices.Contains(plan.draining, p.Info().Name))
		}
		return plan
	}
	plan.remark = slices.ContainsFunc(c.pods, func(p *fleet.Pod) bool {
		return p.State() != fleet.PodStopping && p.Info().Draining != slices.Contains(plan.draining, p.Info().Name)
	})
	return plan
}

// deletionMayCutCalls reports whether the function gets asynchronous calls, and has a pod that might not finish them
// after its deletion. If the user has limited that time with shutdown_timeout, weir does not add to it.
func (c *demandCollector) deletionMayCutCalls() bool {
	return c.longestCall() > 0 && slices.ContainsFunc(c.pods, func(p *fleet.Pod) bool {
		counters := c.t.pods[p.Info().UID].Counters
		mayHaveCalls := p.State() == fleet.PodStarted || p.State() == fleet.PodStarting && c.callsIn(p) > 0
		return mayHaveCalls && !counters.ByShutdownTimeout && drainAdvice(p.Info(), counters) != ""
	})
}

func (c *demandCollector) drainSurplus(d *policy.Decision) (plan drainPlan) {
	pods, inRollout := c.rankPods(), c.inRollout()
	anyCalls := slices.ContainsFunc(pods, func(p rankedPod) bool { return p.calls > 0 })
	if anyCalls && (inRollout || c.demand.UnreadyBusy) {
		d.KeepForCalls(d.From)
	}
	// Without full knowledge, the pods stay, and may as well run calls. But one new session would keep a pod for long.
	if !c.sessions.enabled && (d.Reason == policy.ReasonPodMetricsMissing || d.Reason == policy.ReasonPeerUnreachable) {
		return plan
	}
	// An idle function's last pod is never marked: if the leader failed then, no call could start.
	if inRollout || d.Wanted == 0 && !(anyCalls && c.fn.Spec.Stopped) {
		return plan
	}
	needed, keep := d.Wanted, 0
	if c.sessions.enabled {
		needed = d.ReplicasForNewSessions()
	} else if !c.fn.Spec.Stopped { // a burst gets the draining pods back at once
		needed = max(needed, min(d.ReplicasForCurrentLoad(), d.Max, d.From))
	}
	for _, p := range pods {
		if p.position >= needed {
			plan.draining = append(plan.draining, p.Name)
		}
		if p.position >= needed && p.isDrained() {
			plan.drained = append(plan.drained, p.Name)
		}
		if p.position < needed || !p.isDrained() || !slices.Contains(c.t.drain.drained, p.Name) {
			keep = max(keep, p.position+1)
		}
	}
	switch {
	case len(c.sessions.left) > 0, c.sessions.enabled && !anyCalls && !c.t.drain.forbidden:
		d.KeepForSessions(keep)
	case anyCalls, !c.t.drain.forbidden:
		d.KeepForCalls(keep)
	}
	slices.Sort(plan.draining)
	slices.Sort(plan.drained)
	return plan
}

// writeDrain takes the steps of a scale-down that precede the change of replicas, or undoes them.
func (a *Autoscaler) writeDrain(ctx context.Context, c pendingScale) {
	ref := c.fn.Ref
	var err error
	if a.cfg.DrainPods != nil {
		err = a.cfg.DrainPods(ctx, ref, c.drain.draining)
	}
	err = errors.Join(err, a.cfg.Provider.ProtectPods(ctx, ref, c.deletionCosts()))
	c.t.drain.forbidden = errors.Is(err, function.ErrForbidden)
	if err == nil {
		c.t.drain.drained, c.t.drain.sessions = c.drain.drained, c.drain.sessions
	} else if ctx.Err() == nil {
		a.reportScaleFailure(ref, "mark the pods that drain", err)
	}
}

// replicas returns the pods that count as replicas. A local one that its provider drains has been removed already.
func (c *demandCollector) replicas() []*fleet.Pod {
	return slices.DeleteFunc(slices.Clone(c.pods), func(p *fleet.Pod) bool {
		return p.State() == fleet.PodStopping || c.fn.Kind == function.KindProcess && p.Info().Draining
	})
}

// inRollout reports whether a Deployment would spread a reduction over its ReplicaSets, whatever the deletion costs.
func (c *demandCollector) inRollout() bool {
	pods := c.replicas()
	return slices.ContainsFunc(pods, func(p *fleet.Pod) bool { return p.Info().Controller != pods[0].Info().Controller })
}

// rankPods returns the replicas with their positions.
func (c *demandCollector) rankPods() (pods []rankedPod) {
	for _, p := range slices.SortedFunc(slices.Values(c.replicas()), fleet.OldestFirst) {
		name := p.Info().Name
		pods = append(pods, rankedPod{
			Pod: p.Info(), calls: c.callsIn(p), requests: c.inFlight[name], busy: slices.Contains(c.demand.Busy, name),
			serves:   p.State() == fleet.PodStarted && p.Status().Condition != fleet.ConditionFailed && !slices.Contains(c.unhealthy, name),
			draining: p.IsDraining(), inUse: c.sessions.left[name] > 0 || p.Info().BusyReason != "",
		})
	}
	if c.demand.FixedOrder && len(pods) > 0 {
		first := slices.MinFunc(c.pods, func(a, b *fleet.Pod) int { return ordinalOf(a.Info()) - ordinalOf(b.Info()) })
		for i := range pods {
			pods[i].position = ordinalOf(pods[i].Pod) - ordinalOf(first.Info())
		}
		return pods
	}
	// A mark moves only to a pod that can go sooner. Otherwise no pod would ever run out of calls.
	slices.SortStableFunc(pods, func(a, b rankedPod) int {
		if a.inUse || b.inUse { // otherwise these stay in order of age
			return cmp.Or(trueFirst(a.inUse, b.inUse), trueFirst(a.Name == c.sessions.home, b.Name == c.sessions.home))
		}
		return cmp.Or(trueFirst(a.serves, b.serves), trueFirst(a.busy, b.busy), trueFirst(a.calls > 0, b.calls > 0), trueFirst(!a.draining, !b.draining),
			b.requests-a.requests, a.Created.Compare(b.Created), cmp.Compare(a.Name, b.Name))
	})
	for i := range pods {
		pods[i].position = i
	}
	return pods
}

// ordinalOf returns the number in the name of a StatefulSet's pod.
func ordinalOf(p *function.Pod) int {
	n, _ := strconv.Atoi(p.Name[strings.LastIndexByte(p.Name, '-')+1:])
	return n
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
