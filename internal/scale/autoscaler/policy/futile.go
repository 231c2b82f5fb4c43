package policy

import "cmp"

// Stall is why no replica could do the work that waits. It can follow "because".
type Stall string

const (
	StallCannotStart Stall = "no replica can start"
	StallDependency  Stall = "a dependency stays down"
)

// stallWatch notices when a Stall begins or ends. The load before either was that of the same work, and no longer counts.
type stallWatch struct{ isOn bool }

func (s *stallWatch) changes(e *evaluation) bool {
	wasOn := s.isOn
	s.isOn = e.Stalled != ""
	if s.isOn && e.out.parts.waiting > 0 {
		e.out.parts.uncounted = "waiting work does not count because " + string(e.Stalled)
	}
	return s.isOn != wasOn
}

// usefulWork is a Demand without the work that a new replica would not help with. Such work keeps the present replicas,
// but adds none.
type usefulWork struct {
	Demand
	// why is the sentence of the last rule that has left out work, or empty.
	why string
}

// share returns the share of the load that counts.
func (u *usefulWork) share(e *evaluation) float64 {
	if u.why == "" || e.present <= 0 {
		return 1
	}
	// With exactly the present replicas, the slightest further load would round up to one more.
	counted := max(float64(e.present)-0.5, e.replicasIf(&u.Demand))
	all := e.replicasForAllWork()
	if counted >= all {
		return 1
	}
	e.out.parts.uncounted = cmp.Or(e.out.parts.uncounted, u.why)
	return counted / all
}

// leaveOutAbandoned takes Demand.Abandoned out of the useful work.
func leaveOutAbandoned(useful *usefulWork) {
	if useful.Abandoned > 0 {
		useful.Running -= sanitizeLoad(useful.Abandoned)
		useful.why = "abandoned requests add no replica because new ones have not helped"
	}
}
