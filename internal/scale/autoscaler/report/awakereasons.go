package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
)

// awakeReasons is what keeps a function from being scaled to zero, as of one evaluation.
type awakeReasons struct {
	// open is the number of requests and connections at the gateways, last when one began or ended.
	open int
	last time.Time
	// connections is the number of long-lived connections through weir that keep a pod.
	connections int
	// busy: the pods have more work than the gateways know of.
	busy bool
	// workAdvice is Function.BusyAdvice, unless an open request keeps the function awake regardless.
	workAdvice string
	// problem is why the activity of a pod is unknown, or "".
	problem string
	// peers has the busy ones first, then the most recent ones.
	peers []scrape.ActivePeer
}

func findAwakeReasons(c *measure.Snapshot) awakeReasons {
	var w awakeReasons
	if problems := observerProblem(c); len(problems) > 0 {
		w.problem = problems[0].text
	}
	for _, g := range c.Gateways {
		w.open += g.Demand.Running + g.Demand.Waiting
		w.last = order.Latest(w.last, order.Latest(g.Demand.LastStart, g.Demand.LastEnd))
		for _, p := range g.Demand.Pods {
			w.connections += p.Connections
		}
	}
	w.busy = c.Demand.Open > w.open
	if c.Demand.Open == 0 {
		w.workAdvice = c.Function.BusyAdvice
	}
	peers := slices.SortedStableFunc(slices.Values(c.Observers.Peers), scrape.ComparePeers)
	w.peers = slices.Clone(peers[:min(len(peers), contract.MaxReportedPeers)])
	return w
}

// explainAwake returns a sentence on what keeps a function awake, and its peers. The sentence is empty if
// the function is at zero or is never scaled to zero. It must be called without a lock, which PodAt may take.
func (r *Reporter) explainAwake(w awakeReasons, d policy.Decision, now time.Time) (sentence string, activePeers []scrape.ActivePeer) {
	peers := slices.Clone(w.peers)
	for i := range peers {
		if r.cfg.PodAt != nil {
			peers[i].PeerPod = r.cfg.PodAt(peers[i].Peer)
		}
	}
	if d.Replicas == 0 || d.IdleAfter == 0 {
		return "", peers
	}
	// Older traffic has no effect any more.
	since := now.Add(-d.IdleAfter)
	var peer scrape.ActivePeer
	if len(peers) > 0 {
		peer = peers[0]
	}
	switch {
	case w.problem != "":
		return w.problem, peers
	case d.Dependents.AnyAwake():
		return "It is " + d.Dependents.Describe() + " (" + contract.SettingName("weir/depends-on") + ").", peers
	case d.BusyReason != "":
		return w.explainBusy(d) + ".", peers
	case d.Reason == policy.ReasonZeroBlocked:
		return "It is idle, but " + d.Explain() + ".", peers
	case peer.State != "" && peer.State != contract.PeerStateActive:
		return explainActivePeer(peer, now), peers
	case w.connections > 0:
		return fmt.Sprintf("Connections through weir wait for a response, or are open with "+contract.SettingName("weir/busy-while-connected")+": %d.", w.connections), peers
	case w.open > 0:
		return fmt.Sprintf("Requests or TCP connections run or wait in weir at this moment: %d.", w.open), peers
	case d.Backlog > 0:
		return fmt.Sprintf("Async calls are ready to run: %d.", d.Backlog), peers
	case peer.At.After(order.Latest(since, w.last)):
		return explainActivePeer(peer, now), peers
	case w.busy:
		return "Requests are running in its replicas.", peers
	case w.last.After(since):
		return fmt.Sprintf("The last request or TCP connection through weir was %s ago. If it is from a monitor, add its path to "+contract.SettingName("weir/ignore-paths")+".",
			format.RoundToSeconds(max(0, now.Sub(w.last)))), peers
	}
	return "", peers
}

func (w awakeReasons) explainBusy(d policy.Decision) string {
	return strings.TrimSuffix("It keeps running because "+d.BusyReason+". "+w.workAdvice, ". ")
}

func explainActivePeer(p scrape.ActivePeer, now time.Time) string {
	who, where := p.Peer.String(), fmt.Sprintf("port %d of pod %s", p.Port, p.Pod)
	if p.PeerPod != "" {
		who += " (pod " + p.PeerPod + ")"
	}
	advice := fmt.Sprintf("If no real client uses that address or port, add %s to "+contract.SettingName("weir/ignore-peers")+", or %d to "+contract.SettingName("weir/ignore-ports"), p.Peer, p.Port)
	if p.Peer.IsLoopback() {
		who += " (another container, kubectl port-forward, or any client of a service mesh)"
	}
	switch p.State {
	case contract.PeerStateWaiting:
		return fmt.Sprintf("%s waits for a response from %s. %s.", who, where, advice)
	case contract.PeerStateConnected:
		return fmt.Sprintf("%s has an open connection to %s. %s, or remove "+contract.SettingName("weir/busy-while-connected")+".", who, where, advice)
	}
	return fmt.Sprintf("%s used %s %s ago. %s.", who, where, format.RoundToSeconds(max(0, now.Sub(p.At))), advice)
}
