package policy

import (
	"cmp"

	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// This file has the rules that follow from settings and from the present replicas, and remember nothing.

func fixed(e *evaluation) choice {
	return alone(e.present, ReasonFixedReplicas, "runs outside of weir, which does not scale it")
}

func externallyScaled(e *evaluation) choice {
	return headline(e.present, ReasonExternallyScaled, format.Replicas(e.present)+", set by another autoscaler")
}

// withoutLoad keeps the replicas while the load is unknown, or raises them to the minimum. All of them may be needed.
func withoutLoad(e *evaluation) choice {
	c := choice{reason: ReasonNoData}.raise(e.present, "because no replica reports its load")
	if e.present < e.out.Min {
		c = headline(e.out.Min, ReasonReplicaBounds, format.Replicas(e.out.Min)+", the minimum; no replica reports its load")
	}
	c.needed = e.present
	return c
}

// removeAtMostHalf keeps half of the started pods, as Knative does. It follows the down-window, or each of its steps would
// last one. Pods that are stopping may still count as started, and must not raise the replicas.
func removeAtMostHalf(e *evaluation, c choice) choice {
	half := min(e.Started/2, e.present)
	if half <= c.replicas {
		return c
	}
	e.out.laterSteps = half - c.replicas
	return c.raise(half, "because one step removes at most half")
}

// keepPodsInUse keeps the pods that are in use without a request.
func keepPodsInUse(e *evaluation, c choice) choice {
	c.needed = max(c.needed, e.Working)
	working := min(e.Working, e.present)
	if working <= max(c.replicas, e.out.Min) {
		return c
	}
	e.out.BusyReason = e.BusyReason
	return c.raise(working, "because "+cmp.Or(e.BusyReason, "they work"))
}

// withinBounds applies the minimum and the maximum. It also settles the reason, which is panic mode only for an increase.
func withinBounds(e *evaluation, c choice) choice {
	if c.replicas <= e.out.Min {
		c.why = sentence{}
	}
	onlyForMin := e.present < e.out.Min && c.replicas <= e.out.Min
	c.replicas = min(max(c.replicas, e.out.Min), e.out.Max)
	switch {
	case c.replicas == e.present:
		c.reason = ReasonSteady
	case e.present > e.out.Max || onlyForMin:
		c.reason = ReasonReplicaBounds
	case c.replicas < e.present:
		c.reason = ReasonLoad
	}
	return c
}
