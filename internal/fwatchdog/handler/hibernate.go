package handler

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/fwatchdog/hibernate"
)

const (
	// knockInterval is how often the ports of a hibernated handler are checked. The kernel tells only their owner
	// about a connection.
	knockInterval = 100 * time.Millisecond
	// Its processes are checked for signals at every signalChecks-th time.
	signalChecks = 5
)

// hibernate takes an idle handler from Pausing through Hibernated. It returns true if the same processes are to serve
// again, and false in the state Stopping.
func (s *Supervisor) hibernate(ctx context.Context) (serves bool) {
	s.awaitChecks(ctx)
	s.cfg.Proxy.Reset() // the handler would close these connections as soon as it wakes
	wanted, cancel := s.untilWanted(ctx)
	defer cancel()
	for s.isAwaited() && time.Since(s.since) < probeGrace {
		if wait.For(wanted, minProbeInterval) != nil {
			break
		}
	}
	err := s.hibernateUntil(ctx, wanted)
	needed := ctx.Err() != nil || s.current().wanted.Err() != nil
	switch {
	case err == errAborted:
	case err == nil && s.current().wanted.Err() != nil:
		err = s.cfg.Proxy.Check(ctx)
		if err == nil || ctx.Err() != nil {
			s.trial.Store(newAttempt())
			return true
		}
		err = ErrEndedAtWake // the request goes to a new one
	case errors.Is(err, hibernate.ErrKilled):
	case err == ErrHibernatedLong && !needed:
	case err == nil, needed:
		return true
	default:
		s.announce(NoHibernation{err})
		err = ErrIdle
	}
	s.change(Change{To: Stopping, Cause: err})
	return false
}

// isAwaited reports whether a connection would wake the handler at once. It is usually one of this process.
func (s *Supervisor) isAwaited() bool {
	if s.cfg.Proxy.Identifying() {
		return true
	}
	port, _ := activity.WatchKnocks(s.cfg.Reaper.Processes()).Port()
	return port != 0
}

// hibernateUntil returns when the handler runs again, or has been killed.
func (s *Supervisor) hibernateUntil(ctx, wanted context.Context) error {
	if !s.cfg.OwnsProcess {
		return errors.New("the Go program that runs it has not set OwnsProcess")
	}
	image, err := hibernate.Start(wanted, s.cfg.HibernateDir, s.pids)
	if err != nil {
		return err
	}
	took := time.Since(s.since)
	s.change(Change{To: Hibernated})
	s.announce(Hibernation{Idle: s.idleFor, Freed: image.Bytes, Took: took})
	reason, cause := s.awaitWake(ctx, image)
	if cause == errAborted {
		_ = image.Wake() // only releases the killed processes
		return cause
	}
	began := time.Now()
	if err := image.Wake(); err != nil {
		return err
	}
	s.cfg.OnEvent(Resumption{Reason: reason, Took: time.Since(began)})
	return cause
}

func (s *Supervisor) pids() (pids []int) {
	for _, p := range s.cfg.Reaper.Processes() {
		pids = append(pids, p.PID)
	}
	return pids
}

// awaitWakeReason returns when a hibernated handler must run. After an error, it runs only to be stopped.
func (s *Supervisor) awaitWakeReason(wanted context.Context, image *hibernate.Image) (reason string, err error) {
	knocks := activity.WatchKnocks(s.cfg.Reaper.Processes())
	for i := 1; ; i++ {
		if wait.For(wanted, knockInterval) != nil {
			break
		}
		if s.cfg.Draining() {
			break
		}
		port, err := knocks.Port()
		switch {
		case err != nil:
			return "its stop", fmt.Errorf("the kernel does not report connections to its ports (tcp_diag): %w", err)
		case port != 0:
			return fmt.Sprint("a connection to its port ", port), nil
		case i%signalChecks == 0 && image.NeedsWake():
			return "a signal", nil
		case s.cfg.HibernateTimeout > 0 && time.Since(s.since) >= s.cfg.HibernateTimeout:
			return "its stop", ErrHibernatedLong
		}
	}
	if s.current().wanted.Err() != nil {
		return "a request", nil
	}
	return "the shutdown", nil
}
