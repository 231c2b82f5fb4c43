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

// usableShare returns the share of a load for which replicas are of use. The whole load would fill so many replicas.
// Untagged requests can use one. Tagged ones count for up to twice their pods, so that new sessions find room.
func (s Sessions) usableShare(replicas float64) float64 {
	if s.Tagged+s.Untagged == 0 || replicas <= 1 {
		return 1
	}
	return 1 - s.Tagged - s.Untagged + min(s.Untagged, 1/replicas) + min(s.Tagged, 2*float64(max(1, s.Pods))/replicas)
}

// ReplicasForNewSessions is how many replicas should get new sessions. Draining is slow, so all that the load does not need
// drain at once, although one step removes at most half. A burst gets them back, but a busy moment does not.
func (d *Decision) ReplicasForNewSessions() int {
	return max(d.Wanted-d.trace.keptByHalving, d.Min, min(d.panicReplicas(), d.Max))
}
