package policy

import (
	"cmp"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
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

// Replica is a pod that is not stopping, with what decides when it goes.
type Replica struct {
	Name    string
	Created time.Time
	// Position is how many replicas outlast it. The caller's value counts only with Demand.FixedOrder.
	Position         int
	Serves, Draining bool
	// Works: it is in use without a request. IsHome: it gets the sessions without a tag.
	HasSessions, Works, IsHome bool
	Calls                      int
}

func (r *Replica) inUse() bool { return r.HasSessions || r.Works }

func (r *Replica) isDrained() bool { return r.Draining && r.Calls == 0 && !r.inUse() }

// Replicas is what a scale-down needs to know beyond the Demand.
type Replicas struct {
	// All are the oldest first. They are needed only with Sessions or MayCutCalls.
	All []Replica
	// Requests has the present requests by pod. Ejected pods only fail.
	Requests map[string]int
	Ejected  []string
	// Sessions: weir/sessions applies. MayEndSessions: the provider might choose a pod that has some.
	Sessions, MayEndSessions bool
	// MayCutCalls: a deleted pod might not finish its asynchronous calls.
	MayCutCalls bool
	// InRollout: a Deployment would spread a reduction over its ReplicaSets, whatever the costs.
	InRollout bool
	// OldVersion is that of the function.
	OldVersion function.OldVersion
	// Drained is that of the last ScaleDown that was written. With CannotMark, a reduction waits for a moment without calls.
	Drained    []string
	CannotMark bool
}

// ScaleDown is the next step of a scale-down. The names are sorted.
type ScaleDown struct {
	// Costs is the order in which the provider removes pods, the lowest first. Other pods have 0.
	Costs map[string]int
	// Draining pods get no new calls or sessions, and the Drained ones have none left.
	Draining, Drained []string
}

// PlanScaleDown follows Decide, and is as pure. It limits a reduction to the pods that can go now, and gives the Decision the reason.
func PlanScaleDown(d Decision, spec *function.Spec, demand *Demand, r *Replicas) (Decision, ScaleDown) {
	var plan ScaleDown
	if r.OldVersion != nil && !spec.Stopped {
		// Only the last pod of the old version outranks the maximum.
		d.keep(min(r.OldVersion.FewestReplicas(d.needed), d.Max), ReasonOldVersion)
		d.keep(r.OldVersion.FewestReplicas(1), ReasonOldVersion)
	}
	if r.MayEndSessions {
		d.keep(d.From, ReasonSessions)
	}
	if r.Sessions || r.MayCutCalls {
		plan = d.drainSurplus(spec, demand, r)
	}
	plan.Costs = make(map[string]int, len(d.BusyPods))
	for _, name := range d.BusyPods {
		plan.Costs[name] = r.Requests[name]
	}
	for _, name := range slices.Concat(r.Ejected, plan.Drained) {
		plan.Costs[name] = function.DeletionCostStopFirst
	}
	for _, p := range r.All {
		if p.HasSessions { // also if a user or another autoscaler reduces the replicas
			plan.Costs[p.Name] = function.DeletionCostStopLast
		}
	}
	return d, plan
}

// blockers can follow "because".
var blockers = map[Reason]string{
	ReasonCallsRunning: "asynchronous calls must finish first",
	ReasonSessions:     "sessions must end first",
	ReasonOldVersion:   "Kubernetes might remove needed pods of the old version",
}

// keep limits a reduction to so many replicas.
func (d *Decision) keep(replicas int, reason Reason) {
	replicas = min(replicas, d.From)
	if replicas <= d.Replicas {
		return
	}
	d.Replicas, d.trace.blocker = replicas, blockers[reason]
	if !d.ChangesReplicas() && d.Reason != ReasonStopped {
		d.Reason = reason
	}
}

func (d *Decision) drainSurplus(spec *function.Spec, demand *Demand, r *Replicas) (plan ScaleDown) {
	anyCalls := slices.ContainsFunc(r.All, func(p Replica) bool { return p.Calls > 0 })
	if anyCalls && (r.InRollout || demand.UnreadyBusy) {
		d.keep(d.From, ReasonCallsRunning)
	}
	// Without full knowledge, the pods stay, and may as well run calls. But one new session would keep a pod for long.
	if !r.Sessions && (d.Reason == ReasonPodMetricsMissing || d.Reason == ReasonPeerUnreachable) {
		return plan
	}
	// An idle function's last pod is never marked: if the leader failed then, no call could start.
	if r.InRollout || d.Wanted == 0 && !(anyCalls && spec.Stopped) {
		return plan
	}
	needed, keep := d.Wanted, 0
	if r.Sessions {
		needed = d.ReplicasForNewSessions()
	} else if !spec.Stopped { // a burst gets the draining pods back at once
		needed = max(needed, min(d.ReplicasForCurrentLoad(), d.Max, d.From))
	}
	for _, p := range r.ranked(demand) {
		if p.Position >= needed {
			plan.Draining = append(plan.Draining, p.Name)
		}
		if p.Position >= needed && p.isDrained() {
			plan.Drained = append(plan.Drained, p.Name)
		}
		if p.Position < needed || !p.isDrained() || !slices.Contains(r.Drained, p.Name) {
			keep = max(keep, p.Position+1)
		}
	}
	switch {
	case demand.Sessions.Pods > 0, r.Sessions && !anyCalls && !r.CannotMark:
		d.keep(keep, ReasonSessions)
	case anyCalls, !r.CannotMark:
		d.keep(keep, ReasonCallsRunning)
	}
	slices.Sort(plan.Draining)
	slices.Sort(plan.Drained)
	return plan
}

// ranked returns the replicas with their positions.
func (r *Replicas) ranked(demand *Demand) []Replica {
	if demand.FixedOrder {
		return r.All
	}
	isBusy := func(p Replica) bool { return slices.Contains(demand.Busy, p.Name) }
	// A mark moves only to a pod that can go sooner. Otherwise no pod would ever run out of calls.
	pods := slices.SortedStableFunc(slices.Values(r.All), func(a, b Replica) int {
		if a.inUse() || b.inUse() { // otherwise these stay in order of age
			return cmp.Or(order.TrueFirst(a.inUse(), b.inUse()), order.TrueFirst(a.IsHome, b.IsHome))
		}
		return cmp.Or(order.TrueFirst(a.Serves, b.Serves), order.TrueFirst(isBusy(a), isBusy(b)), order.TrueFirst(a.Calls > 0, b.Calls > 0), order.TrueFirst(!a.Draining, !b.Draining),
			r.Requests[b.Name]-r.Requests[a.Name], a.Created.Compare(b.Created), cmp.Compare(a.Name, b.Name))
	})
	for i := range pods {
		pods[i].Position = i
	}
	return pods
}
