package measure

import (
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// readyBeforeReduction is how long all pods with sessions must have been ready before a Deployment is reduced. It deletes
// unready pods first, and a pod that was just full may be so again when Kubernetes chooses.
const readyBeforeReduction = 30 * time.Second

// sessionTracker remembers which pods of a function with weir/sessions are in use.
type sessionTracker struct {
	// lastUse is by UID, and on the leader's clock. It is nil before the first evaluation.
	lastUse     map[string]time.Time
	lastUnready time.Time // of a pod with sessions
	// These are decaying sums of requests: all that the gateways and the pods have counted, the calls that wait, and
	// those of clients with and without a session's tag. The load of one second may stem from requests of another, above all with the type cpu.
	gatewayRequests, podRequests, backlog, tagged, untagged float64
}

// requestSumDecay is what remains of the sums after an evaluation that finds requests.
const requestSumDecay = 0.7

// negligibleShare keeps a rounding error, or the remainder of old requests, from adding a replica.
const negligibleShare = 0.001

// Sessions says which pods have sessions. It is zero without weir/sessions.
type Sessions struct {
	Enabled bool
	// Left has the pods with sessions by name, and how long each stays if it is not used.
	Left map[string]time.Duration
	// home is the pod of the clients without a tag, or "". It cannot drain.
	home string
	// Blocker says why Kubernetes might delete a pod with sessions in a reduction, or is "".
	Blocker string
	// Streams is the most slots that streams hold in one pod with a limit, and Slots is that limit.
	Streams, Slots int
}

// findSessions sets Sessions from the gateways' reports.
func (c *reading) findSessions() {
	t, s := &c.next.sessions, &c.Sessions
	if c.Function.Spec.Sessions == 0 || c.Function.Spec.Stopped || c.Function.Fixed {
		*t = sessionTracker{}
		return
	}
	// What an earlier leader or an instance that has gone knew is lost, so every pod may just have been used.
	// The same holds when the label is added. Local replicas are never older than their weir.
	forgotten := t.lastUse == nil && (c.Function.Kind != function.KindProcess || !c.last.at.IsZero())
	for id := range c.last.gateways {
		forgotten = forgotten || !slices.ContainsFunc(c.Gateways, func(g GatewayDemand) bool { return g.Gateway == id })
	}
	before := t.lastUse
	t.lastUse, s.Enabled, s.Left = map[string]time.Time{}, true, map[string]time.Duration{}
	for _, p := range c.Replicas() {
		info := p.Info()
		last, streams := before[info.UID], 0
		if forgotten && (p.State() == fleet.PodStarted || !info.RunningSince.IsZero()) {
			last = c.Now
		}
		for _, g := range c.Gateways {
			if r := g.Demand.Pods[info.Name]; r.UID == info.UID && !r.LastSession.IsZero() {
				last, streams = order.Latest(last, c.Now.Add(-max(0, g.Now.Sub(r.LastSession)))), streams+r.SessionStreams
				if r.Home {
					s.home = info.Name
				}
			}
		}
		t.lastUse[info.UID] = last
		if left := last.Add(c.Function.Spec.Sessions).Sub(c.Now); left > 0 && !p.HasLostSessions() {
			s.Left[info.Name] = left
			if !info.Ready {
				t.lastUnready = c.Now
			}
		}
		if slots := p.ConcurrencyLimit(); slots > 0 && streams > s.Streams {
			s.Streams, s.Slots = streams, slots
		}
	}
	switch {
	case len(s.Left) == 0 || c.Function.Kind != function.KindDeployment:
	case c.inRollout():
		s.Blocker = "during a rollout, Kubernetes might remove a pod with sessions"
	case c.Now.Sub(t.lastUnready) < readyBeforeReduction:
		s.Blocker = "a pod with sessions has just been unready, and Kubernetes removes unready pods first; " + stayReadyAdvice
	}
}

// sessionDemand divides the load in Demand among the kinds of clients.
func (c *reading) sessionDemand() (d policy.Sessions) {
	t := &c.next.sessions
	if !c.Sessions.Enabled {
		return d
	}
	for _, left := range c.Sessions.Left {
		d.Pods, d.Left = d.Pods+1, max(d.Left, left)
	}
	t.addRequests(c)
	all := t.gatewayRequests + t.backlog
	// The pods are read a moment after the gateways, so only a large difference shows requests that bypass weir.
	if t.podRequests > 2*t.gatewayRequests {
		all = t.podRequests + t.backlog
	}
	if pinned := t.tagged + t.untagged; pinned > 0 {
		if all-pinned < 2*pinned*negligibleShare { // it may include what addRequests has dropped
			all = pinned
		}
		d.Tagged, d.Untagged = t.tagged/all, t.untagged/all
	}
	return d
}

func (t *sessionTracker) addRequests(c *reading) {
	var all, tagged, untagged float64
	for _, g := range c.Gateways {
		now := g.Demand
		last, span := c.lastReading(g)
		all += span.meanRequests(now.RunningSeconds+now.WaitingSeconds, last.RunningSeconds+last.WaitingSeconds, now.Running+now.Waiting)
		tagged += span.meanRequests(now.Tagged.Seconds, last.Tagged.Seconds, now.Tagged.Open)
		untagged += span.meanRequests(now.Untagged.Seconds, last.Untagged.Seconds, now.Untagged.Open)
	}
	inPods := c.Demand.Running + c.Demand.ObservedRunning
	if all+inPods+c.Demand.Backlog == 0 {
		return
	}
	t.gatewayRequests = t.gatewayRequests*requestSumDecay + all
	t.podRequests = t.podRequests*requestSumDecay + inPods
	t.backlog = t.backlog*requestSumDecay + c.Demand.Backlog - c.Demand.HeldBacklog
	t.tagged = t.tagged*requestSumDecay + tagged
	t.untagged = t.untagged*requestSumDecay + untagged
	if t.untagged < t.tagged*negligibleShare {
		t.untagged = 0
	} else if t.tagged < t.untagged*negligibleShare {
		t.tagged = 0
	}
}

// Pods returns the sorted names of the pods with sessions.
func (s Sessions) Pods() []string { return slices.Sorted(maps.Keys(s.Left)) }
