package policy

import (
	"fmt"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// Kubernetes counts a pod on a lost node as a replica for five minutes. So Decide works without such pods,
// and adds them to its result. Whichever pods a reduction deletes, as many others as wanted remain.

// replacements counts the replicas that are not there for the load. These are the lost and unhealthy pods and, once
// those have recovered or were deleted, their replacements, until they are removed. If they counted as ordinary replicas,
// panic mode would keep them, and each loss would add more.
type replacements struct {
	replicas     int
	needed       int    // by the load, at the last evaluation
	reason       Reason // for adding and removing the extra ones
	forUnhealthy unhealthyReplacements
}

// subtractFrom returns the replicas that are there for the load. A function that has only lost pods is not at zero.
func (s *replacements) subtractFrom(d *Demand) (servingLoad int) {
	s.replicas = max(d.Lost+d.Unhealthy, min(s.replicas, d.Replicas-s.needed))
	if d.ExternallyScaled || d.Fixed || d.Replicas <= 0 {
		s.replicas = 0
	}
	if s.replicas == 0 {
		return d.Replicas
	}
	return max(1, d.Replicas-s.replicas)
}

// apply adds the lost and unhealthy pods, up to the maximum.
func (s *replacements) apply(e *evaluation, c choice) choice {
	s.needed = c.replicas
	extra := e.Lost + s.forUnhealthy.extraReplicas(e.Demand, s.needed)
	switch {
	case e.Lost > 0:
		s.reason = ReasonLostNode
	case e.Unhealthy > 0:
		s.reason = ReasonUnhealthyPod
	}
	if s.replicas == 0 || s.needed == 0 {
		return c
	}
	c.replicas = min(s.needed+extra, max(e.out.Max, min(e.Replicas, s.needed+e.Lost)))
	e.out.spares.extra = c.replicas - s.needed
	switch {
	case c.replicas > e.Replicas && s.needed <= e.Replicas, c.replicas < e.Replicas && s.needed >= e.present:
		c.reason = s.reason
	case c.replicas == e.Replicas && s.needed != e.present:
		c.reason = ReasonSteady
	}
	if c.replicas <= s.needed || c.reason == ReasonZeroBlocked {
		return c
	}
	cause := "a node is silent"
	if e.Unhealthy > 0 {
		cause = "avoided ones do not count"
	}
	c.why = sentence{text: extraReplicasText(c.replicas, e.out.spares.extra, cause), form: formHeadline}
	return c
}

func extraReplicasText(replicas, extra int, cause string) string {
	return fmt.Sprintf("%s, %d of them extra because %s", format.Replicas(replicas), extra, cause)
}

// unhealthyReplacements decides whether unhealthy pods get extra replicas. They do until the load falls: then the reduction removes the
// unhealthy pods. Removing them earlier would start pods without end if each new one is unhealthy too.
type unhealthyReplacements struct {
	// needed is how many replicas the load needed when there were last too few healthy pods.
	needed int
}

// extraReplicas returns the extra replicas, if the load needs this many.
func (s *unhealthyReplacements) extraReplicas(d *Demand, needed int) int {
	switch {
	case d.Unhealthy == 0:
		s.needed = 0
	case needed > d.Replicas-d.Lost-d.Unhealthy:
		s.needed = needed
	}
	if needed == s.needed || d.FixedOrder {
		return d.Unhealthy
	}
	return 0
}

// spareCounts has Lost and Unhealthy of the Demand, and how many of the wanted replicas replace them.
type spareCounts struct{ lost, unhealthy, extra int }

// unreachableNodeSummary names the lost nodes, and says whether their pods are replaced.
func (d Decision) unreachableNodeSummary(s SummaryContext) (m Summary) {
	if d.parts.known {
		m, _ = d.loadSummary(s)
	}
	cause := "the node " + s.LostNodes[0] + " is silent"
	if len(s.LostNodes) > 1 {
		cause = "the nodes " + strings.Join(s.LostNodes, ", ") + " are silent"
	}
	switch {
	case s.Exclusive:
		m.Headline = cause + "; no extra replica, because the old one may still use its data"
	case d.Reason == ReasonExternallyScaled:
		m.Headline = cause + "; no extra replica, because another autoscaler sets the replicas"
	case d.spares.extra == 0 || d.Replicas <= d.spares.lost:
		m.Headline = fmt.Sprintf("%s; no extra replica, because the maximum is %d (%s)", cause, d.Max, contract.SettingName("weir/max"))
	default:
		m.Headline = extraReplicasText(d.Replicas, d.spares.extra, cause)
	}
	if starting := d.Replicas - d.spares.lost - d.Started; starting > 0 && !s.Exclusive {
		m.Add("Starting", format.Replicas(starting))
	}
	m.Add("Next", d.sleepCountdown())
	m.Add("Remedy", d.Remedy())
	return m
}
