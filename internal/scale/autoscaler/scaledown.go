package autoscaler

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// This file collects the policy.Pods, and writes the policy.ScaleDown.

// drainPlan is a policy.ScaleDown with what tells whether it must be written.
type drainPlan struct {
	policy.ScaleDown
	// remark is true if the marks have to change. sessions are the sorted names of the pods with sessions.
	remark   bool
	sessions []string
}

// drainState is the result of writing the last drainPlan.
type drainState struct {
	drained, sessions []string
	// forbidden: weir may not mark pods, so a reduction waits for a moment without calls.
	forbidden bool
}

func (c *demandCollector) describePods() policy.Pods {
	r := policy.Pods{
		OldVersion: c.fn.OldVersion, Requests: c.inFlight, Ejected: c.unhealthy, Sessions: c.sessions.enabled, MayEndSessions: c.sessions.blocker != "",
		MayCutCalls: c.fn.Kind != function.KindProcess && !c.fn.Fixed && c.deletionMayCutCalls(), Drained: c.t.drain.drained, CannotMark: c.t.drain.forbidden,
		MaxStep: c.t.pace.step,
	}
	if r.Sessions || r.MayCutCalls {
		r.All, r.InRollout = c.describeReplicas(), c.inRollout()
	}
	return r
}

func (c *demandCollector) drainPlan(plan policy.ScaleDown) drainPlan {
	remark := slices.ContainsFunc(c.pods, func(p *fleet.Pod) bool {
		return !isLeaving(p) && p.Info().Draining != slices.Contains(plan.Draining, p.Info().Name)
	})
	return drainPlan{plan, remark, c.sessions.pods()}
}

// deletionMayCutCalls reports whether the function gets asynchronous calls, and has a pod that might not finish them
// after its deletion. If the user has limited that time with shutdown_timeout, weir does not add to it.
func (c *demandCollector) deletionMayCutCalls() bool {
	return c.longestCall() > 0 && slices.ContainsFunc(c.pods, func(p *fleet.Pod) bool {
		counters, wasRead := c.read[p.Info().UID]
		if !wasRead {
			counters = c.t.pods[p.Info().UID]
		}
		mayHaveCalls := p.State() == fleet.PodStarted || p.State() == fleet.PodStarting && c.callsIn(p) > 0
		return mayHaveCalls && !counters.ByShutdownTimeout && drainAdvice(p.Info(), counters.Counters) != ""
	})
}

// writeDrain takes the steps of a scale-down that precede the change of replicas, or undoes them.
func (a *Autoscaler) writeDrain(ctx context.Context, c pendingScale) {
	ref := c.fn.Ref
	var err error
	if a.cfg.DrainPods != nil {
		err = a.cfg.DrainPods(ctx, ref, c.drain.Draining)
	}
	err = errors.Join(err, a.protectPods(ctx, c))
	c.t.drain.forbidden = errors.Is(err, function.ErrForbidden)
	if err == nil {
		c.t.drain.drained, c.t.drain.sessions = c.drain.Drained, c.drain.sessions
	} else if ctx.Err() == nil {
		a.reportScaleFailure(ref, "mark the pods that drain", err)
	}
}

// isLeaving reports whether a pod no longer counts as a replica.
func isLeaving(p *fleet.Pod) bool { return p.State() == fleet.PodStopping || p.Info().Retired }

func (c *demandCollector) replicas() []*fleet.Pod {
	return slices.DeleteFunc(slices.Clone(c.pods), isLeaving)
}

// inRollout reports whether a Deployment would spread a reduction over its ReplicaSets, whatever the deletion costs.
func (c *demandCollector) inRollout() bool {
	pods := c.replicas()
	return slices.ContainsFunc(pods, func(p *fleet.Pod) bool { return p.Info().Controller != pods[0].Info().Controller })
}

func (c *demandCollector) describeReplicas() (all []policy.Replica) {
	first := 0
	if c.demand.FixedOrder && len(c.pods) > 0 {
		first = ordinalOf(slices.MinFunc(c.pods, func(a, b *fleet.Pod) int { return ordinalOf(a.Info()) - ordinalOf(b.Info()) }).Info())
	}
	for _, p := range slices.SortedFunc(slices.Values(c.replicas()), fleet.OldestFirst) {
		info := p.Info()
		all = append(all, policy.Replica{
			Name: info.Name, Created: info.Created, Position: ordinalOf(info) - first, Calls: c.callsIn(p), Draining: info.Draining,
			Serves:      p.State() == fleet.PodStarted && p.Status().Condition != fleet.ConditionFailed && !slices.Contains(c.unhealthy, info.Name),
			HasSessions: c.sessions.left[info.Name] > 0, Works: info.BusyReason != "", IsHome: info.Name == c.sessions.home,
		})
	}
	return all
}

// ordinalOf returns the number in the name of a StatefulSet's pod.
func ordinalOf(p *function.Pod) int {
	n, _ := strconv.Atoi(p.Name[strings.LastIndexByte(p.Name, '-')+1:])
	return n
}
