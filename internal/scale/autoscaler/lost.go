package autoscaler

import (
	"fmt"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Kubernetes counts a pod on a lost node as a replica for five minutes. So Decide works without such pods,
// and adds them to its result. Whichever pods a reduction deletes, as many others as wanted remain.

// isLost reports whether neither the provider nor weir hears from a pod. One that serves is not lost.
func isLost(p *fleet.Pod) bool { return p.Info().SilentNode != "" && p.State() == fleet.Starting }

// lostNodes returns the names of the nodes with lost pods, sorted.
func lostNodes(pods []*fleet.Pod) (nodes []string) {
	for _, p := range pods {
		if isLost(p) {
			nodes = append(nodes, p.Info().SilentNode)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// countLost sets Demand.Lost. The lost pods of an exclusive function count as unread instead, because a reduction
// might delete the working ones. If it has none of those, its requests wait for the lost pods, and are no load.
func (c *collector) countLost() {
	d, lost, responded := &c.demand, 0, false
	for _, p := range c.pods {
		if isLost(p) {
			lost, responded = lost+1, responded || p.Status().Kind != fleet.Unknown
		}
	}
	switch {
	case lost == 0:
	case c.fn.Exclusive:
		d.UnreadPods += lost
		d.LoadKnown = d.LoadKnown && d.Started > 0
	default:
		d.Lost = min(lost, d.Replicas)
		// Only a pod that has responded shows zeroBlocker whether zero is safe.
		d.Failing = d.Failing || d.Lost == d.Replicas && responded
	}
}

// replacements are the part of the replicas that is not there for the load: lost and sick pods, and after their return or deletion
// the extra ones, until they are removed. Otherwise panic mode would keep those, and each loss would add more.
type replacements struct {
	replicas int
	needed   int    // by the load, at the last evaluation
	reason   Reason // for adding and removing the extra ones
	forSick  sickReplacements
}

// subtract returns the replicas that are there for the load. A function that has only lost pods is not at zero.
func (s *replacements) subtract(d *Demand) int {
	s.replicas = max(d.Lost+d.Sick, min(s.replicas, d.Replicas-s.needed))
	if d.ExternallyScaled || d.Fixed || d.Replicas <= 0 {
		s.replicas = 0
	}
	if s.replicas == 0 {
		return d.Replicas
	}
	return max(1, d.Replicas-s.replicas)
}

// add raises out.Wanted by the lost and sick pods, up to the maximum. forLoad is the result of subtract.
func (s *replacements) add(d *Demand, forLoad int, out *Decision) {
	s.needed = out.Wanted
	extra := d.Lost + s.forSick.count(d, s.needed)
	switch {
	case d.Lost > 0:
		s.reason = ReasonLostNode
	case d.Sick > 0:
		s.reason = ReasonAvoided
	}
	if s.replicas == 0 || s.needed == 0 {
		return
	}
	out.Wanted = min(s.needed+extra, max(out.Max, min(d.Replicas, s.needed+d.Lost)))
	out.trace.extra = out.Wanted - s.needed
	switch {
	case out.Wanted > d.Replicas && s.needed <= d.Replicas, out.Wanted < d.Replicas && s.needed >= forLoad:
		out.Reason = s.reason
	case out.Wanted == d.Replicas && s.needed != forLoad:
		out.Reason = ReasonSteady
	}
}

func (d Decision) replacementText() (text string) {
	if d.trace.sick > 0 {
		text = fmt.Sprintf(", %d avoided", d.trace.sick)
	}
	if d.trace.lost > 0 {
		text += fmt.Sprintf(", %d on a lost node", d.trace.lost)
	}
	return text
}

// lostSummary names the lost nodes, and says whether their pods are replaced.
func (d Decision) lostSummary(s summaryContext) (m summary) {
	if d.trace.loadKnown {
		m, _ = d.loadSummary(s)
	}
	cause := "the node " + s.lostNodes[0] + " is silent"
	if len(s.lostNodes) > 1 {
		cause = "the nodes " + strings.Join(s.lostNodes, ", ") + " are silent"
	}
	switch extra := d.trace.extra; {
	case s.exclusive:
		m.headline = cause + "; no extra replica, because the old one may still use its data"
	case d.Reason == ReasonExternallyScaled:
		m.headline = cause + "; no extra replica, because another autoscaler sets the replicas"
	case extra == 0 || d.Replicas <= d.trace.lost:
		m.headline = fmt.Sprintf("%s; no extra replica, because the maximum is %d (%s)", cause, d.Max, contract.Name("weir/max"))
	default:
		m.headline = fmt.Sprintf("%s, %d of them extra because %s", replicas(d.Replicas), extra, cause)
	}
	if starting := d.Replicas - d.trace.lost - d.Started; starting > 0 && !s.exclusive {
		m.add("Starting", replicas(starting))
	}
	m.add("Next", d.countdown())
	m.add("Remedy", d.remedy())
	return m
}
