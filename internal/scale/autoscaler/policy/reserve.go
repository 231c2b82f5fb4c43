package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

const (
	// retentionStartTimeFactor: a replica that was in use stays for this many times as long as it would take to come back. On
	// recorded traffic, less lets more requests wait at the same cost, and more gains nothing.
	retentionStartTimeFactor = 4
	// maxReplicaRetentionTime limits the cost of starts that were slow by accident, such as in a full cluster.
	maxReplicaRetentionTime = 15 * time.Minute
)

// replicaRetentionTime is how long a replica stays after it was last in use. A down-window that the owner has set takes
// its place.
func replicaRetentionTime(spec *function.Spec, d *Demand) time.Duration {
	if spec.DownWindow > 0 || spec.DownWindowOff || d.StartTime <= 0 {
		return 0
	}
	return retentionStartTimeFactor * min(d.StartTime.Round(time.Second), maxReplicaRetentionTime/retentionStartTimeFactor)
}

// replicasInUse is how many of the replicas the present load needs. Waiting requests are left out: the replicas that
// they ask for are only needed to catch up.
func (d *Demand) replicasInUse(spec *function.Spec, target float64) int {
	served := *d
	served.Queued, served.Waiting, served.Backlog, served.Open = 0, 0, 0, 0
	needed := max(served.load(spec)/target, served.occupiedPods(spec))
	return min(replicasFor(needed, 1), d.Replicas)
}

// retainRecentlyUsedReplicas raises wanted to the replicas that were in use within the replicaRetentionTime. It never adds a replica.
func (s *State) retainRecentlyUsedReplicas(spec *function.Spec, d *Demand, out *Decision, wanted int) (desiredReplicas int) {
	span := replicaRetentionTime(spec, d)
	if span == 0 {
		s.inUse = maxWindow{}
		return wanted
	}
	s.inUse = s.inUse.record(s.at, d.replicasInUse(spec, out.Target), span)
	kept := min(s.inUse.max(), d.Replicas)
	if kept <= max(wanted, out.Min) {
		return wanted
	}
	out.trace.reserve = span
	return kept
}

// retentionText explains the replicas that retainRecentlyUsedReplicas has kept.
func (d Decision) retentionText() string {
	return "because they were in use in the last " + format.Duration(d.trace.reserve) + ", and a new one takes " + format.Duration(d.StartTime) + " to start"
}
