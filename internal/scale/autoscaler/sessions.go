package autoscaler

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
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
	// These are decaying sums of requests. The load of one second may stem from requests of another, above all with the type cpu.
	atGateways, inPods, backlog, tagged, untagged float64
}

// requestSumDecay is what remains of the sums after an evaluation that finds requests.
const requestSumDecay = 0.7

// negligibleShare keeps a rounding error, or the remainder of old requests, from adding a replica.
const negligibleShare = 0.001

// sessionState is the result of one evaluation. It is zero without weir/sessions.
type sessionState struct {
	enabled bool
	// left has the pods with sessions by name, and how long each stays if it is not used.
	left map[string]time.Duration
	// home is the pod of the clients without a tag, or "". It cannot drain.
	home string
	// blocker says why Kubernetes might delete one of them in a reduction, or is "".
	blocker string
	// streams is the most slots that streams hold in one pod with a limit, and slots is that limit.
	streams, slots int
}

// update takes the gateways' reports. It must precede demandCollector.saveReadings.
func (t *sessionTracker) update(c *demandCollector) (s sessionState) {
	if c.fn.Spec.Sessions == 0 || c.fn.Spec.Stopped || c.fn.Fixed {
		*t = sessionTracker{}
		return s
	}
	// What an earlier leader or an instance that has gone knew is lost, so every pod may just have been used.
	// The same holds when the label is added. Local replicas are never older than their weir.
	forgotten := t.lastUse == nil && (c.fn.Kind != function.KindProcess || !c.t.state.EvaluatedAt().IsZero())
	for id := range c.t.gateways {
		forgotten = forgotten || !slices.ContainsFunc(c.gateways, func(g gatewayDemand) bool { return g.gateway == id })
	}
	before := t.lastUse
	t.lastUse, s.enabled, s.left = map[string]time.Time{}, true, map[string]time.Duration{}
	for _, p := range c.replicas() {
		info := p.Info()
		last, streams := before[info.UID], 0
		if forgotten && (p.State() == fleet.PodStarted || !info.RunningSince.IsZero()) {
			last = c.now
		}
		for _, g := range c.gateways {
			if r := g.demand.Pods[info.Name]; r.UID == info.UID && !r.LastSession.IsZero() {
				last, streams = order.Latest(last, c.now.Add(-max(0, g.now.Sub(r.LastSession)))), streams+r.SessionStreams
				if r.Home {
					s.home = info.Name
				}
			}
		}
		t.lastUse[info.UID] = last
		if left := last.Add(c.fn.Spec.Sessions).Sub(c.now); left > 0 && !p.HasLostSessions() {
			s.left[info.Name] = left
			if !info.Ready {
				t.lastUnready = c.now
			}
		}
		if slots := p.ConcurrencyLimit(); slots > 0 && streams > s.streams {
			s.streams, s.slots = streams, slots
		}
	}
	switch {
	case len(s.left) == 0 || c.fn.Kind != function.KindDeployment:
	case c.inRollout():
		s.blocker = "during a rollout, Kubernetes might remove a pod with sessions"
	case c.now.Sub(t.lastUnready) < readyBeforeReduction:
		s.blocker = "a pod with sessions has just been unready, and Kubernetes removes unready pods first; " + stayReadyAdvice
	}
	return s
}

// demand must be called when the rest of c.demand is complete.
func (t *sessionTracker) demand(c *demandCollector) (d policy.Sessions) {
	if !c.sessions.enabled {
		return d
	}
	for _, left := range c.sessions.left {
		d.Pods, d.Left = d.Pods+1, max(d.Left, left)
	}
	t.addRequests(c)
	all := t.atGateways + t.backlog
	// The pods are read a moment after the gateways, so only a large difference shows requests that bypass weir.
	if t.inPods > 2*t.atGateways {
		all = t.inPods + t.backlog
	}
	if pinned := t.tagged + t.untagged; pinned > 0 {
		if all-pinned < 2*pinned*negligibleShare { // it may include what addRequests has dropped
			all = pinned
		}
		d.Tagged, d.Untagged = t.tagged/all, t.untagged/all
	}
	return d
}

func (t *sessionTracker) addRequests(c *demandCollector) {
	var all, tagged, untagged float64
	for _, g := range c.gateways {
		now := g.demand
		last, span := c.lastReading(g)
		all += span.meanRequests(now.RunningSeconds+now.WaitingSeconds, last.RunningSeconds+last.WaitingSeconds, now.Running+now.Waiting)
		tagged += span.meanRequests(now.Tagged.Seconds, last.Tagged.Seconds, now.Tagged.Open)
		untagged += span.meanRequests(now.Untagged.Seconds, last.Untagged.Seconds, now.Untagged.Open)
	}
	inPods := c.demand.Running + c.demand.ObservedRunning
	if all+inPods+c.demand.Backlog == 0 {
		return
	}
	t.atGateways = t.atGateways*requestSumDecay + all
	t.inPods = t.inPods*requestSumDecay + inPods
	t.backlog = t.backlog*requestSumDecay + c.demand.Backlog - c.demand.HeldBacklog
	t.tagged = t.tagged*requestSumDecay + tagged
	t.untagged = t.untagged*requestSumDecay + untagged
	if t.untagged < t.tagged*negligibleShare {
		t.untagged = 0
	} else if t.tagged < t.untagged*negligibleShare {
		t.tagged = 0
	}
}

// pods returns the sorted names of the pods with sessions.
func (s sessionState) pods() []string { return slices.Sorted(maps.Keys(s.left)) }

// streamsProblem does not lead the summary, because the slots may well be enough.
func (s sessionState) streamsProblem() []replicaProblem {
	if s.streams == 0 {
		return nil
	}
	return []replicaProblem{{
		reason: "StreamsTakeSlots", label: "Streams", headline: "streams can take all slots",
		text: fmt.Sprintf("Open streams hold %d of the %d slots of a replica. If they take all, the other requests of their sessions time out. Exempt them with %s=GET, or raise the limit.",
			min(s.streams, s.slots), s.slots, contract.SettingName("light_requests")),
	}}
}

func (s sessionState) addTo(m policy.Summary, d policy.Decision) policy.Summary {
	if names := s.pods(); len(names) > 0 {
		var times []string
		for _, name := range names {
			times = append(times, name+" for "+format.Duration(max(time.Second, s.left[name])))
		}
		m.Add("Sessions", "keep "+listPods(times)+", or longer if they are used ("+contract.SettingName("weir/sessions")+")")
	}
	if d.Reason == policy.ReasonSessions {
		m.Add("Waiting", s.blocker)
	}
	if d.UncountedShare >= 0.01 {
		m.Add("Overload", fmt.Sprintf("%.0f%% of the load is not counted above, because more replicas would not help: sessions cannot move, "+
			"and clients without a cookie or an MCP session share one replica", 100*d.UncountedShare))
	}
	for _, p := range s.streamsProblem() {
		if s.streams >= s.slots {
			m.Headline += "; streams hold all slots of a replica"
		}
		m.Add(p.label, p.text)
	}
	return m
}
