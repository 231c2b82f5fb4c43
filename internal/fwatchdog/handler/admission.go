package handler

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/hibernate"
)

// A handler that sleeps runs again only when the local provider admits it.

// admissionRetryDelay follows a refusal, unless a request arrives. A connection or a signal keeps waiting, and would
// otherwise ask without a break.
const admissionRetryDelay = time.Second

var errAbortedAwaitingAdmission = errors.New("killed while it waited for room")

// awaitAdmission reports whether the handler may run. If not, the requests that wait for it have failed.
func (s *Supervisor) awaitAdmission(ctx context.Context) (admitted bool) {
	if s.cfg.AwaitAdmission == nil {
		return true
	}
	s.stalls.setRunning(true)
	err := s.cfg.AwaitAdmission(ctx)
	s.stalls.setRunning(false)
	if err != nil && ctx.Err() == nil {
		s.failStartAttempt(s.currentStartAttempt(), err)
	}
	return err == nil
}

// contextUntilRequest returns a context that also ends when a request waits for the handler.
func (s *Supervisor) contextUntilRequest(ctx context.Context) (context.Context, context.CancelFunc) {
	wanted, cancel := context.WithCancel(s.currentStartAttempt().wanted)
	stop := context.AfterFunc(ctx, cancel)
	return wanted, func() {
		stop()
		cancel()
	}
}

// contextUntilAbort returns a context that ends with Config.Abort.
func (s *Supervisor) contextUntilAbort() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		select {
		case <-s.cfg.Abort:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// awaitWake is awaitWakeReason, followed by the wait for admission. That wait outlasts ctx, because a handler must run to
// save its data. After errAbortedAwaitingAdmission, its processes have been killed.
func (s *Supervisor) awaitWake(ctx context.Context, image *hibernate.Image) (reason string, err error) {
	aborted, cancel := s.contextUntilAbort()
	defer cancel()
	for pause := time.Duration(0); aborted.Err() == nil; pause = admissionRetryDelay {
		s.setHibernatedPreemptResult(AlreadyHibernated{})
		_ = wait.Sleep(s.currentStartAttempt().wanted, pause)
		wanted, cancel := s.contextUntilRequest(ctx)
		reason, err = s.awaitWakeReason(wanted, image)
		cancel()
		s.setHibernatedPreemptResult(PreemptRefused{"it wakes for " + reason})
		if s.awaitAdmission(aborted) {
			return reason, err
		}
	}
	for _, p := range s.cfg.Reaper.Processes() {
		_ = syscall.Kill(p.PID, syscall.SIGKILL)
	}
	return "", errAbortedAwaitingAdmission
}
