package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

const (
	// retentionStartTimeFactor: a replica that was in use stays for this many times as long as it would take to come back. On
	// the traces of bench/simulations.md, less lets more requests wait at the same cost, and more gains nothing.
	retentionStartTimeFactor = 4
	// maxReplicaRetentionTime limits the cost of starts that were slow by accident, such as in a full cluster.
	maxReplicaRetentionTime = 15 * time.Minute
)

// retention keeps replicas that were in use lately, the longer the slower they start. It never adds one. A down-window
// that the owner has set takes its place.
type retention struct{ inUse maxWindow }

func (r *retention) apply(e *evaluation, c choice) choice {
	span := retentionStartTimeFactor * min(e.StartTime.Round(time.Second), maxReplicaRetentionTime/retentionStartTimeFactor)
	if span <= 0 || e.spec.DownWindow > 0 || e.spec.DownWindowOff {
		*r = retention{}
		return c
	}
	r.inUse = r.inUse.record(e.at, replicasInUse(e), span)
	kept := min(r.inUse.max(), e.present)
	if kept <= max(c.replicas, e.out.Min) {
		return c
	}
	return c.hold(e, kept, "because they were in use in the last "+format.Duration(span)+", and a new one takes "+format.Duration(e.StartTime)+" to start")
}

// replicasInUse is how many of the replicas the present load needs. Waiting requests are left out: the replicas that
// they ask for are only needed to catch up.
func replicasInUse(e *evaluation) int {
	served := *e.Demand
	served.Queued = 0
	served.Waiting = 0
	served.Backlog = 0
	served.Open = 0
	return min(replicasFor(e.replicasIf(&served), 1), e.present)
}

// downWindow keeps the most replicas that were wanted within weir/down-window.
type downWindow struct{ wanted maxWindow }

func (w *downWindow) apply(e *evaluation, c choice) choice {
	span := e.spec.DownWindow
	if span <= 0 {
		*w = downWindow{}
		return c
	}
	w.wanted = w.wanted.record(e.at, min(max(c.replicas, e.out.Min), e.out.Max), span)
	if w.wanted.max() <= c.replicas {
		return c
	}
	return c.hold(e, w.wanted.max(), "because they were needed in the last "+format.Duration(span)+" ("+contract.SettingName("weir/down-window")+")")
}
