package handler

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/fwatchdog/hibernate"
)

// hibernate takes an idle handler from Pausing through Hibernated. It returns true if the same processes are to serve
// again, and false in the state Stopping.
func (s *Supervisor) hibernate(ctx context.Context) (serves bool) {
	s.awaitProbes(ctx)
	s.cfg.Proxy.Reset() // the handler would close these connections as soon as it wakes
	wanted, cancel := s.contextUntilRequest(ctx)
	defer cancel()
	s.wakeWatcher = &activity.WakeWatcher{WatchedHandler: s.watchedHandler(), OnlyUnanswered: !s.measuresActivity()}
	for s.hasWaitingClient() && time.Since(s.since) < probeGrace {
		if wait.Sleep(wanted, minProbeInterval) != nil {
			break
		}
	}
	err := s.hibernateUntil(ctx, wanted)
	needed := ctx.Err() != nil || s.currentStartAttempt().wanted.Err() != nil
	switch {
	case err == errAbortedAwaitingAdmission:
	case err == nil && s.currentStartAttempt().wanted.Err() != nil:
		err = s.cfg.Proxy.CheckListening(ctx)
		if err == nil || ctx.Err() != nil {
			s.unconfirmedStart.Store(newStartAttempt())
			return true
		}
		err = ErrEndedAtWake // the request goes to a new process
	case errors.Is(err, hibernate.ErrKilled):
	case err == ErrHibernateTimeout && !needed:
	case err == nil, needed:
		return true
	default:
		s.reportAndResolvePreempt(HibernationRefused{err})
		err = ErrIdle
	}
	s.resumed.Store(nil)
	s.changeState(StateChange{To: Stopping, Cause: err})
	return false
}

// hibernateUntil returns when the handler runs again, or has been killed.
func (s *Supervisor) hibernateUntil(ctx, wanted context.Context) error {
	if !s.cfg.OwnsProcess {
		return errors.New("the Go program that runs it has not set OwnsProcess")
	}
	if err := s.checkServerIsDescendant(); err != nil {
		return err
	}
	image, err := hibernate.Start(wanted, s.cfg.HibernateDir, s.pids)
	if errors.Is(err, context.Canceled) {
		return nil // the handler may have been paused while its memory was saved, so this is like a wake-up
	}
	if err != nil {
		return err
	}
	s.wakeWatcher.Watch()
	defer s.wakeWatcher.Close()
	took := time.Since(s.since)
	s.changeState(StateChange{To: Hibernated})
	s.reportAndResolvePreempt(HibernatedEvent{Idle: s.idleFor, Freed: image.Bytes, Total: image.Total, Took: took})
	reason, cause := s.awaitWake(ctx, image)
	if cause == errAbortedAwaitingAdmission {
		_ = image.Wake() // only releases the killed processes
		return cause
	}
	began := time.Now()
	s.resumed.Store(new(s.cfg.Reaper.Processes()))
	if err := image.Wake(); err != nil {
		return err
	}
	s.cfg.OnEvent(ResumedEvent{Reason: reason, Took: time.Since(began)})
	return cause
}

func (s *Supervisor) pids() (pids []int) {
	for _, p := range s.cfg.Reaper.Processes() {
		pids = append(pids, p.PID)
	}
	return pids
}
