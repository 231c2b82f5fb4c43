package policy

import "github.com/weir-run/weir/internal/base/function"

// Stall is why no replica could do the work that waits. It can follow "because".
type Stall string

const (
	StallCannotStart Stall = "no replica can start"
	StallDependency  Stall = "a dependency stays down"
)

// observeStall forgets the earlier load when a stall begins, because it was that of the same work, and again when it ends.
func (s *State) observeStall(d *Demand) {
	if stalled := d.Stalled != ""; stalled != s.stalled {
		s.stalled = stalled
		s.forgetLoad()
	}
}

// usefulShare is the share of the load that counts. Work that a new replica would not help with keeps the present replicas,
// but adds none: these are the Abandoned requests, and a small batch. needed is the replicas for the whole load.
func (d *Demand) usefulShare(spec *function.Spec, target, needed float64, smallBatch bool) float64 {
	// With exactly the present replicas, the slightest further load would round up to one more.
	present := float64(d.Replicas) - 0.5
	if needed <= max(0, present) || d.Replicas <= 0 {
		return 1
	}
	if d.Abandoned <= 0 && !smallBatch {
		return 1
	}
	useful := *d
	useful.Running -= sanitizeLoad(d.Abandoned)
	if smallBatch {
		calls := max(sanitizeLoad(d.Calls), float64(d.Started))
		useful.Running -= calls
		useful.Waiting -= 1 + calls/2 // the queue sends so many ahead to the gateway
		useful.Calls = 0
		useful.Backlog = 0
	}
	return min(1, max(present, useful.load(spec)/target, useful.occupiedPods(spec))/needed)
}

// uncountedText explains the work that has added no replicas.
func (d Decision) uncountedText() string {
	switch b := d.trace; {
	case b.stall != "" && b.waiting > 0:
		return "waiting work does not count because " + string(b.stall)
	case b.smallBatch:
		return "the async calls add no replica because they will end before it could start"
	case b.abandoned:
		return "abandoned requests add no replica because new ones have not helped"
	}
	return ""
}
