package local

import (
	"slices"
	"time"
)

// After a failed start, no other function sleeps for the program during a pause. It still starts where it fits, so a
// repair shows at once. The pause ends because a program may exit when it sees too little memory.
const minFailedStartBackoff, maxFailedStartBackoff = time.Minute, 8 * time.Minute

// failedStarts are the starts of a function that have failed in a row.
type failedStarts struct {
	pause time.Duration // the last one
	until time.Time     // its end
	took  int64         // see capacity.Replica.Took
}

func (f *failedStarts) isBackingOff(now time.Time) bool { return now.Before(f.until) }

// add records a failure. One during a pause does not prolong that: it may have lacked memory.
func (f *failedStarts) add(took int64, now time.Time) {
	f.took = max(f.took, took)
	if !f.isBackingOff(now) {
		f.pause = min(max(2*f.pause, minFailedStartBackoff), maxFailedStartBackoff)
		f.until = now.Add(f.pause)
	}
}

// recordStartSuccess is called when the program is ready.
func (s *memoryReservation) recordStartSuccess() {
	s.outcome = startOutcomeKnown
	if r := s.replica; r.startTime == 0 {
		r.startTime = time.Since(r.runningSince)
	}
	if w := s.replica.workload; s.replica.def.sameProcess(w.def) {
		w.memory.failed = failedStarts{}
		w.lastReady = time.Now()
		w.confirmNewVersion()
	}
}

// recordStartFailure is called when the program has ended. Its start has failed if it was never ready.
func (s *memoryReservation) recordStartFailure() {
	w, neverReady := s.replica.workload, s.outcome == startOutcomePending
	s.outcome = startOutcomeKnown
	cancelled := s.replica.stopping && s.since.Sub(s.admitted) < firstRequestGrace
	proves := func(r *replica) bool { return r != s.replica && r.def.sameProcess(w.def) && w.isStarted(r) }
	if neverReady && !cancelled && s.replica.def.sameProcess(w.def) && !slices.ContainsFunc(w.active, proves) {
		w.memory.failed.add(s.peak, time.Now())
	}
}

// clearBackoffAfterOOM ends the pause after an OOM kill at the start, if other functions could have freed memory.
// It reports whether the pause was the cause. Such a kill says little about the program's size.
func (s *memoryReservation) clearBackoffAfterOOM() (byPause bool) {
	failed := &s.replica.workload.memory.failed
	byPause = s.overcommittedFree > 0 && failed.isBackingOff(time.Now())
	couldSleep := func(other *memoryReservation) bool {
		return other.replica.workload != s.replica.workload && other.phase.Awake() && other.replica.workload.isPreemptible()
	}
	if byPause || s.outcome == startOutcomePending && slices.ContainsFunc(s.scheduler.reservations, couldSleep) {
		s.outcome = startOutcomeKnown
		failed.until, failed.took = time.Time{}, max(failed.took, s.overcommittedFree)
	}
	return byPause
}

// killedDuringBackoff reports whether the last process of r was killed because of the pause. It takes the lock itself.
func (sc *scheduler) killedDuringBackoff(r *replica) bool {
	sc.provider.mu.Lock()
	defer sc.provider.mu.Unlock()
	return r.killedDuringBackoff
}
