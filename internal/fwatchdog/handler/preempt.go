package handler

import (
	"cmp"
	"sync"
	"time"
)

// How the idle time is changed, or ended early.

// SetIdleTime replaces Config.BusyWithin, and the Config.IdleTimeout of a handler that hibernates.
func (s *Supervisor) SetIdleTime(d time.Duration) {
	if d > 0 && (s.cfg.IdleTimeout == 0 || s.cfg.HibernateDir != "") {
		s.idleTime.Store(int64(d))
		s.recheckIdle()
	}
}

// IdleTimeout returns the present value of Config.IdleTimeout.
func (s *Supervisor) IdleTimeout() time.Duration {
	if s.cfg.IdleTimeout == 0 {
		return 0
	}
	return cmp.Or(time.Duration(s.idleTime.Load()), s.cfg.IdleTimeout)
}

func (s *Supervisor) idleStopTimeout() time.Duration {
	return cmp.Or(time.Duration(s.idleTime.Load()), s.cfg.BusyWithin)
}

// recheckIdle ends the pause of the idleWatcher.
func (s *Supervisor) recheckIdle() {
	select {
	case s.recheck <- struct{}{}:
	default:
	}
}

// preemptRequest is the state of Preempt. Answers are reported under mu, so that an outdated answer never follows a newer event.
type preemptRequest struct {
	mu   sync.Mutex
	open bool
	// standing is the answer in the state Hibernated. It is nil while the handler is on its way there.
	standing Event
}

// Preempt checks the handler as if its idle time was contract.MinIdleBeforePreempt, and returns at once. The answer is PreemptRefused,
// PreemptAllowed, HibernatedEvent, AlreadyHibernated or HibernationRefused. All calls before an answer share that answer.
func (s *Supervisor) Preempt() {
	s.preemption.mu.Lock()
	s.preemption.open = true
	s.preemption.mu.Unlock()
	s.resolvePreemptFromState()
}

func (s *Supervisor) isPreemptPending() bool {
	s.preemption.mu.Lock()
	defer s.preemption.mu.Unlock()
	return s.preemption.open
}

// resolvePreemptFromState answers a pending preemptRequest, or passes it to the idleWatcher. It follows each change of the state.
func (s *Supervisor) resolvePreemptFromState() {
	q := &s.preemption
	q.mu.Lock()
	defer q.mu.Unlock()
	state := s.State()
	if state != Hibernated {
		q.standing = nil
	}
	switch {
	case !q.open:
	case state == Serving:
		s.recheckIdle()
	case state.Paused():
		s.resolvePreemptLocked(q.standing)
	case state == Exited:
		s.resolvePreemptLocked(PreemptAllowed{})
	case state == FinishingBeforeRestart:
		s.resolvePreemptLocked(PreemptRefused{"it is about to restart"})
	case state == Starting, s.currentStartAttempt().wanted.Err() != nil:
		s.resolvePreemptLocked(PreemptRefused{"it is starting"})
	default:
		s.resolvePreemptLocked(PreemptAllowed{})
	}
}

// resolvePreempt reports e if there is a pending preemptRequest.
func (s *Supervisor) resolvePreempt(e Event) {
	s.preemption.mu.Lock()
	defer s.preemption.mu.Unlock()
	s.resolvePreemptLocked(e)
}

func (s *Supervisor) resolvePreemptLocked(e Event) {
	if s.preemption.open && e != nil {
		s.preemption.open = false
		s.cfg.OnEvent(e)
	}
}

// reportAndResolvePreempt reports e in any case, and takes it for the answer to a pending preemptRequest.
func (s *Supervisor) reportAndResolvePreempt(e Event) {
	s.preemption.mu.Lock()
	defer s.preemption.mu.Unlock()
	s.preemption.open = false
	s.cfg.OnEvent(e)
}

// setHibernatedPreemptResult makes e the answer for as long as the state is Hibernated.
func (s *Supervisor) setHibernatedPreemptResult(e Event) {
	s.preemption.mu.Lock()
	defer s.preemption.mu.Unlock()
	s.preemption.standing = e
	s.resolvePreemptLocked(e)
}
