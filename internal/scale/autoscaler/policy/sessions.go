package policy

import "time"

// Sessions is what weir/sessions adds to a Demand. It is zero without that label.
type Sessions struct {
	// Pods is how many pods have sessions, and Left is how long the last of these lasts if it is not used.
	Pods int
	Left time.Duration
	// Tagged and Untagged are the shares of the load that cannot move to another pod; see fleet.Demand.
	Tagged, Untagged float64
}

// sessionShare returns the share of the load for which replicas are of use. Untagged requests can use one.
// Tagged ones count for up to twice their pods, so that new sessions find room.
func sessionShare(e *evaluation) float64 {
	s := e.Sessions
	replicas := e.replicasForAllWork()
	if s.Tagged+s.Untagged == 0 || replicas <= 1 {
		return 1
	}
	share := 1 - s.Tagged - s.Untagged + min(s.Untagged, 1/replicas) + min(s.Tagged, 2*float64(max(1, s.Pods))/replicas)
	e.out.UncountedShare = 1 - share
	return share
}

// delaySleepForSessions waits until the last session has ended. Hibernation keeps them, and need not wait.
func delaySleepForSessions(e *evaluation) {
	if e.spec.ScaleToZero && e.Sessions.Pods > 0 && !e.out.Hibernates {
		e.out.IdleAfter = max(e.out.IdleAfter, e.idle+e.Sessions.Left)
	}
}

// ReplicasForNewSessions is how many replicas should get new sessions. Draining is slow, so all that the load does not need
// drain at once, although one step removes at most half. A burst gets them back, but a busy moment does not.
func (d *Decision) ReplicasForNewSessions() int {
	return max(d.Wanted-d.laterSteps, d.Min, min(d.panicReplicas(), d.Max))
}
