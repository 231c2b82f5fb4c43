package room

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/local/restart"
)

func (m *memoryState) forgetFailedStarts() {
	m.pause = restart.Pause{}
	m.took = 0
}

// recordStartSuccess is called when the program is ready.
func (s *reservation) recordStartSuccess() {
	s.outcome = startOutcomeKnown
	if f := s.replica.function; s.replica.Def.SameProcess(f.Def) {
		f.memory.forgetFailedStarts()
	}
	s.scheduler.order(Order{Kind: MarkReady, Replica: s.replica})
}

// recordStartFailure is called when the program has ended. Its start has failed if it was never ready.
func (s *reservation) recordStartFailure() {
	f, neverReady := s.replica.function, s.outcome == startOutcomePending
	s.outcome = startOutcomeKnown
	cancelled := s.replica.stopping && s.since.Sub(s.admitted) < firstRequestGrace
	proves := func(r *Replica) bool { return r != s.replica && r.Def.SameProcess(f.Def) && r.isStarted() }
	if neverReady && !cancelled && s.replica.Def.SameProcess(f.Def) && !slices.ContainsFunc(f.Active, proves) {
		f.memory.took = max(f.memory.took, s.peak)
		f.memory.pause.AddFailure(time.Now())
	}
}

// endPauseAfterOOM ends the pause after an OOM kill at the start, if other functions could have freed memory.
// It reports whether the pause was the cause. Such a kill says little about the program's size.
func (s *reservation) endPauseAfterOOM() (byPause bool) {
	m := &s.replica.function.memory
	byPause = s.overcommittedFree > 0 && m.pause.Lasts(time.Now())
	couldSleep := func(other *reservation) bool {
		return other.replica.function != s.replica.function && other.phase.Awake() && other.replica.function.isPreemptible()
	}
	if byPause || s.outcome == startOutcomePending && slices.ContainsFunc(s.scheduler.reservations, couldSleep) {
		s.outcome = startOutcomeKnown
		m.pause.Until = time.Time{}
		m.took = max(m.took, s.overcommittedFree)
	}
	return byPause
}
