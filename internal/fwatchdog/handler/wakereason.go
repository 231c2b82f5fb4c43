package handler

import (
	"context"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/hibernate"
)

// What ends a hibernation.

// hasWaitingClient reports whether a connection would wake the handler at once.
func (s *Supervisor) hasWaitingClient() bool {
	return s.wakeWatcher.HasWaitingClient() || s.cfg.Proxy.IsIdentifyingServer()
}

// awaitWakeReason returns when a hibernated handler must run. After an error, it runs only to be stopped.
func (s *Supervisor) awaitWakeReason(wanted context.Context, image *hibernate.Image) (reason string, err error) {
	tick := time.NewTicker(s.wakeWatcher.TickInterval()) // the kernel tells nobody about a signal to a process that is held
	defer tick.Stop()
	for {
		knock, err := s.wakeWatcher.Wait(wanted.Done(), tick.C)
		switch {
		case s.currentStartAttempt().wanted.Err() != nil:
			return "a request", nil
		case wanted.Err() != nil || s.cfg.Draining():
			return "the shutdown", nil
		case err != nil:
			return "its stop", fmt.Errorf("the kernel does not report connections to its ports (tcp_diag): %w", err)
		case knock != "":
			return knock, nil
		case image.NeedsWake():
			return "a signal", nil
		case s.cfg.HibernateTimeout > 0 && time.Since(s.since) >= s.cfg.HibernateTimeout:
			return "its stop", ErrHibernateTimeout
		}
	}
}
