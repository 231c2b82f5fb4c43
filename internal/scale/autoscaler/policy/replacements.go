package policy

import (
	"fmt"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// Kubernetes counts a pod on a lost node as a replica for five minutes. So Decide works without such pods,
// and adds them to its result. Whichever pods a reduction deletes, as many others as wanted remain.

// replacementReplicas counts the replicas that are not there for the load. These are the lost and unhealthy pods and, once
// those have recovered or were deleted, their replacements, until they are removed. If they counted as ordinary replicas,
// panic mode would keep them, and each loss would add more.
type replacementReplicas struct {
	replicas     int
	needed       int    // by the load, at the last evaluation
	reason       Reason // for adding and removing the extra ones
	forUnhealthy unhealthyReplacements
}

// subtractFromCurrent returns the replicas that are there for the load. A function that has only lost pods is not at zero.
func (s *replacementReplicas) subtractFromCurrent(d *Demand) (servingLoad int) {
	s.replicas = max(d.Lost+d.Unhealthy, min(s.replicas, d.Replicas-s.needed))
	if d.ExternallyScaled || d.Fixed || d.Replicas <= 0 {
		s.replicas = 0
	}
	if s.replicas == 0 {
		return d.Replicas
	}
	return max(1, d.Replicas-s.replicas)
}

// addToWanted raises out.Wanted by the lost and unhealthy pods, up to the maximum. forLoad is the result of subtractFromCurrent.
func (s *replacementReplicas) addToWanted(d *Demand, forLoad int, out *Decision) {
	s.needed = out.Wanted
	extra := d.Lost + s.forUnhealthy.extraReplicas(d, s.needed)
	switch {
	case d.Lost > 0:
		s.reason = ReasonLostNode
	case d.Unhealthy > 0:
		s.reason = ReasonUnhealthyPod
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

func (d Decision) replacementText() (text string) {
	if d.trace.unhealthy > 0 {
		text = fmt.Sprintf(", %d avoided", d.trace.unhealthy)
	}
	if d.trace.lost > 0 {
		text += fmt.Sprintf(", %d on a lost node", d.trace.lost)
	}
	return text
}

// unreachableNodeSummary names the lost nodes, and says whether their pods are replaced.
func (d Decision) unreachableNodeSummary(s SummaryContext) (m Summary) {
	if d.trace.loadKnown {
		m, _ = d.loadSummary(s)
	}
	cause := "the node " + s.LostNodes[0] + " is silent"
	if len(s.LostNodes) > 1 {
		cause = "the nodes " + strings.Join(s.LostNodes, ", ") + " are silent"
	}
	switch extra := d.trace.extra; {
	case s.Exclusive:
		m.Headline = cause + "; no extra replica, because the old one may still use its data"
	case d.Reason == ReasonExternallyScaled:
		m.Headline = cause + "; no extra replica, because another autoscaler sets the replicas"
	case extra == 0 || d.Replicas <= d.trace.lost:
		m.Headline = fmt.Sprintf("%s; no extra replica, because the maximum is %d (%s)", cause, d.Max, contract.SettingName("weir/max"))
	default:
		m.Headline = fmt.Sprintf("%s, %d of them extra because %s", format.Replicas(d.Replicas), extra, cause)
	}
	if starting := d.Replicas - d.trace.lost - d.Started; starting > 0 && !s.Exclusive {
		m.Add("Starting", format.Replicas(starting))
	}
	m.Add("Next", d.scaleToZeroCountdown())
	m.Add("Remedy", d.remedy())
	return m
}

// unhealthySummary is for a function that has extra replicas for unhealthy ones.
func (d Decision) unhealthySummary() (m Summary) {
	m.Headline = fmt.Sprintf("%s, %d of them extra because avoided ones do not count", format.Replicas(d.Replicas), d.trace.extra)
	m.Add("Next", d.scaleToZeroCountdown())
	return m
}
