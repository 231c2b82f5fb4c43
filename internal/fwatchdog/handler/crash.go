package handler

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/proxy"
)

// The restart of a handler that has crashed or is stuck. One that crashes again before it has completed a response has
// failed its trial: see failure.go.

const (
	// A process that exits closes its connections and its port in any order, within socketCloseWindowOnExit.
	socketCloseWindowOnExit = 50 * time.Millisecond
	// exitAfterCloseTimeout is how long a handler may take from closing its port to its exit. It exceeds daemonCheckInterval.
	exitAfterCloseTimeout = 2 * time.Second
)

var (
	// ErrStuck is in the cause of Stopping and Waking after Config.Stuck has returned a reason.
	ErrStuck = errors.New("the handler is stuck")
	// ErrInterrupted is in the error of a request that was running when the handler ended.
	ErrInterrupted = errors.New("the handler has ended")
)

// servingPeriod is one period in which the handler serves.
type servingPeriod struct {
	ended context.Context // done when requests no longer reach these processes
	end   context.CancelFunc
	// closedAt is when the port was first found closed. It is nil after each response.
	closedAt atomic.Pointer[time.Time]
}

func newServingPeriod() *servingPeriod {
	ended, end := context.WithCancel(context.Background())
	return &servingPeriod{ended: ended, end: end}
}

// awaitEnd reports whether the service has ended at the deadline, or when ctx is done.
func (v *servingPeriod) awaitEnd(ctx context.Context, deadline time.Time) bool {
	select {
	case <-v.ended.Done():
	case <-ctx.Done():
	case <-time.After(time.Until(deadline)):
	}
	return v.ended.Err() != nil
}

// RecordResponse records that the handler has begun a response to r.
func (s *Supervisor) RecordResponse(r *http.Request, status int) {
	if f := s.finder.Load(); f != nil && status != http.StatusContinue {
		f.RecordResponse(r, status)
	}
	if !s.served.Load() { // most calls need not write
		s.served.Store(true)
	}
	if v := s.service.Load(); v.closedAt.Load() != nil {
		v.closedAt.Store(nil)
	}
}

// classifyConnectionError returns the error of a request that was sent during v: ErrRetryAfterRestart if the next handler can have it.
func (s *Supervisor) classifyConnectionError(v *servingPeriod, rw Response, r *http.Request, err error) error {
	refused := errors.Is(err, proxy.ErrUnreachable)
	if !refused && !errors.Is(err, proxy.ErrBadResponse) {
		return err
	}
	if s.cfg.Restart {
		httpserver.MarkBlocking(rw)
		s.awaitExit(r.Context(), v)
	}
	switch {
	case v.ended.Err() == nil:
	case !refused:
		return fmt.Errorf("%w: %w", ErrInterrupted, err)
	case proxy.IsUnsent(err) && !rw.ResponseStarted():
		return ErrRetryAfterRestart
	}
	return err
}

// awaitExit returns when v has ended, or the handler seems to live on. A request whose connection has failed keeps its
// slot meanwhile, so that the queue does not run into a handler that is exiting.
func (s *Supervisor) awaitExit(ctx context.Context, v *servingPeriod) {
	if v.closedAt.Load() == nil && (v.awaitEnd(ctx, time.Now().Add(socketCloseWindowOnExit)) || s.cfg.Proxy.CheckListening(ctx) == nil) {
		return
	}
	v.closedAt.CompareAndSwap(nil, new(time.Now()))
	if closed := v.closedAt.Load(); closed != nil {
		v.awaitEnd(ctx, closed.Add(exitAfterCloseTimeout))
	}
}

// checkStuck returns ErrStuck with the reason if the handler is to be restarted although it runs.
func (s *Supervisor) checkStuck() error {
	reason := s.cfg.Stuck()
	if reason == "" || s.cfg.Draining() || s.checkSignalPermission() != nil {
		return nil
	}
	return fmt.Errorf("%w, because %s", ErrStuck, reason)
}

// mayRestart reports whether Config.Restart applies to an exit.
func (s *Supervisor) mayRestart(exit *ExitError) bool {
	switch {
	case !s.cfg.Restart || !s.served.Load():
		return false
	case s.hasTerminal() && (exit.Code == 0 || exit.Code == 128+int(syscall.SIGINT)): // Ctrl-C reaches only the handler
		return false
	case s.cfg.AwaitAdmission != nil && s.launch.Status().OOM: // the parent decides what fits into the machine
		return false
	}
	return s.checkSignalPermission() == nil // otherwise its remaining processes would be in the way
}

// stopAfterFault removes a handler for which serve has returned cause, and reports whether it is to start again.
func (s *Supervisor) stopAfterFault(ctx context.Context, cause error) (shouldRestart bool) {
	if ctx.Err() != nil {
		return false
	}
	trial, draining := s.unconfirmedStart.Swap(nil), s.cfg.Draining()
	exit, exited := errors.AsType[*ExitError](cause)
	restarts := !exited || !draining && s.mayRestart(exit)
	ran := time.Since(s.since)
	failed := exited && trial != nil && !draining && (!restarts || ran < appLoadingWindow) // a later exit is no failure to load
	if exited {
		s.cfg.OnEvent(CrashEvent{Exit: exit, Restarts: restarts || failed})
	} else {
		s.cfg.OnEvent(StuckEvent{Cause: cause})
	}
	if failed {
		s.history.crashed = restarts
		s.failWake(ctx, trial, cause)
		return true
	}
	if !restarts {
		return false
	}
	s.resumed.Store(nil)
	s.restarts.setRunning(true)
	s.history.restartCause, s.history.crashed, s.history.pause = cause, true, 0
	s.changeState(StateChange{To: Stopping, Cause: cause})
	s.RequestStart()
	if trial != nil {
		s.failStartAttempt(trial, cause)
	}
	s.stopAndCleanUp(ctx, s.cfg.FaultGrace)
	_ = wait.Sleep(ctx, minWakeRetryDelay-ran) // for a handler that exits after each response; the caller checks ctx
	return true
}
