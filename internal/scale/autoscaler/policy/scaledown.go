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

// Pods is what a scale-down needs to know of the single pods.
type Pods struct {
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
	// MaxStep is the most pods that a reduction removes, unless it is to zero. 0 means any number.
	MaxStep int
}

func (r *Pods) haveCalls() bool {
	return slices.ContainsFunc(r.All, func(p Replica) bool { return p.Calls > 0 })
}

// ScaleDown is the next step of a scale-down. The names are sorted.
type ScaleDown struct {
	// Costs is the order in which the provider removes pods, the lowest first. Other pods have 0. It may be nil.
	Costs map[string]int
	// Draining pods get no new calls or sessions, and the Drained ones have none left.
	Draining, Drained []string
}

func (p *ScaleDown) setCost(pod string, cost int) {
	if p.Costs == nil {
		p.Costs = map[string]int{}
	}
	p.Costs[pod] = cost
}

// spareBusyPods lets a reduction remove idle pods first.
func spareBusyPods(e *evaluation, c choice) {
	if c.replicas >= e.Replicas {
		return
	}
	for _, name := range e.Busy {
		e.plan.setCost(name, e.Pods.Requests[name])
	}
}

// rankForDeletion puts failing and drained pods first, and those with sessions last. That also applies if a user or
// another autoscaler reduces the replicas.
func rankForDeletion(e *evaluation) {
	for _, name := range slices.Concat(e.Pods.Ejected, e.plan.Drained) {
		e.plan.setCost(name, function.DeletionCostStopFirst)
	}
	for _, p := range e.Pods.All {
		if p.HasSessions {
			e.plan.setCost(p.Name, function.DeletionCostStopLast)
		}
	}
}

// keepOldVersion leaves enough pods of the only version that serves. Only its last pod outranks the maximum.
func keepOldVersion(e *evaluation, c choice) choice {
	old := e.Pods.OldVersion
	if old == nil {
		return c
	}
	fewest := max(min(old.FewestReplicas(c.needed), e.out.Max), old.FewestReplicas(1))
	return c.limitReduction(e, fewest, ReasonOldVersion, "because Kubernetes might remove needed pods of the old version")
}

// keepSessions prevents a reduction if the provider might choose a pod with sessions.
func keepSessions(e *evaluation, c choice) choice {
	if !e.Pods.MayEndSessions {
		return c
	}
	return awaitSessions(e, c, e.Replicas)
}

func awaitSessions(e *evaluation, c choice, replicas int) choice {
	return c.limitReduction(e, replicas, ReasonSessions, "because sessions must end first")
}

func awaitCalls(e *evaluation, c choice, replicas int) choice {
	return c.limitReduction(e, replicas, ReasonCallsRunning, "because asynchronous calls must finish first")
}

// drainSurplus marks the surplus pods, and limits a reduction to those that are drained.
func drainSurplus(e *evaluation, c choice) choice {
	pods := &e.Pods
	if !pods.Sessions && !pods.MayCutCalls {
		return c
	}
	anyCalls := pods.haveCalls()
	cannotChoose := pods.InRollout || e.UnreadyBusy
	if anyCalls && cannotChoose {
		c = awaitCalls(e, c, e.Replicas)
	}
	// Without full knowledge, the pods stay, and may as well run calls. But one new session would keep a pod for long.
	lacksReadings := c.reason == ReasonPodMetricsMissing || c.reason == ReasonPeerUnreachable
	if lacksReadings && !pods.Sessions {
		return c
	}
	// An idle function's last pod is never marked: if the leader failed then, no call could start.
	goesToSleep := e.out.Wanted == 0
	if pods.InRollout || goesToSleep {
		return c
	}
	keep := markSurplus(e, replicasForNewWork(e))
	switch {
	case e.Sessions.Pods > 0, pods.Sessions && !anyCalls && !pods.CannotMark:
		return awaitSessions(e, c, keep)
	case anyCalls, !pods.CannotMark:
		return awaitCalls(e, c, keep)
	}
	return c
}

// replicasForNewWork returns how many pods do not drain. A burst gets the others back at once.
func replicasForNewWork(e *evaluation) int {
	if e.Pods.Sessions {
		return e.out.ReplicasForNewSessions()
	}
	return max(e.out.Wanted, min(e.out.ReplicasForCurrentLoad(), e.out.Max, e.Replicas))
}

// markSurplus lets all but the needed pods drain, and returns how many replicas must stay for now.
func markSurplus(e *evaluation, needed int) (keep int) {
	for _, p := range e.Pods.ranked(e.Demand) {
		if p.Position >= needed {
			e.plan.Draining = append(e.plan.Draining, p.Name)
		}
		if p.Position >= needed && p.isDrained() {
			e.plan.Drained = append(e.plan.Drained, p.Name)
		}
		if p.Position < needed || !p.isDrained() || !slices.Contains(e.Pods.Drained, p.Name) {
			keep = max(keep, p.Position+1)
		}
	}
	slices.Sort(e.plan.Draining)
	slices.Sort(e.plan.Drained)
	return keep
}

// limitStep applies Pods.MaxStep.
func limitStep(e *evaluation, c choice) choice {
	if e.Pods.MaxStep <= 0 || c.replicas == 0 {
		return c
	}
	return c.limitReduction(e, e.Replicas-e.Pods.MaxStep, c.reason, "because larger steps have taken too long to write")
}

// ranked returns the replicas with their positions.
func (r *Pods) ranked(demand *Demand) []Replica {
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
