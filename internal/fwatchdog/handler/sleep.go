package handler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
	"github.com/weir-run/weir/internal/host/portlock"
	"github.com/weir-run/weir/internal/host/process"
)

const (
	// wakeProbeInterval is the longest interval of connection attempts to a waking handler. It does not grow
	// for slow ones, because a request is waiting.
	wakeProbeInterval = 4 * time.Millisecond
	// A request for ready_path costs the handler more, and often a log line. So that interval grows to
	// 1/readyPathIntervalDivisor of the time since the start.
	readyPathIntervalDivisor = 100
	// probeGrace is how long the stop waits for health checks and scrapes that are in the handler.
	probeGrace = time.Second
	// idleRecheckInterval is the interval of checks of a handler that may not sleep yet.
	idleRecheckInterval = 500 * time.Millisecond
	// minIdleCheckInterval keeps a very short timeout from causing a busy loop during a long request.
	minIdleCheckInterval = 10 * time.Millisecond
	// The pause after a failed start doubles from minWakeRetryDelay to maxWakeRetryDelay. Requests wait through it,
	// so it stays far below their timeout.
	minWakeRetryDelay = 250 * time.Millisecond
	maxWakeRetryDelay = 4 * time.Second
	// A start is given up when requests stop waiting for it, or after fallbackWakeTimeout if they never do, but
	// not before startTimeoutFactor times the longest start so far.
	fallbackWakeTimeout = 10 * time.Minute
	startTimeoutFactor  = 3
)

// startHistory is what earlier starts have shown about the handler.
type startHistory struct {
	began   time.Time     // the first start
	longest time.Duration // the longest time until the handler was ready
	pause   time.Duration // after the last failed start; 0 after a sleep
	givenUp time.Duration // after how long a start was last given up; 0 after a success
	ports   portfinder.Memory

	retryDelay  time.Duration // until a failed start is repeated without a request
	failedTrial time.Duration // how long the handler ran in its last failed trial

	restartCause error // of the last start that has followed Stopping at once
	crashed      bool  // the last stop was caused by a crash or a hang
}

// probeReadyPath accepts every 2xx, as do the probes that get this status from /_/ready.
func (s *Supervisor) probeReadyPath(ctx context.Context) (status int, ok bool) {
	if s.ReadyPath == nil {
		return http.StatusOK, true
	}
	if s.BeginProbe() { // the work for this request must not keep the handler awake
		defer s.EndProbe()
	}
	status = s.ReadyPath(ctx)
	return status, status/100 == 2
}

func (s *Supervisor) awaitProbes(ctx context.Context) {
	for s.probeInProgress() && time.Since(s.since) < probeGrace && wait.Sleep(ctx, time.Millisecond) == nil {
	}
}

// sleep takes an idle handler from Stopping to Asleep.
func (s *Supervisor) sleep(ctx context.Context) {
	s.stopGracefully(ctx)
	s.changeState(StateChange{To: Asleep, Cause: ErrIdle})
}

// stopGracefully stops a handler that has not failed.
func (s *Supervisor) stopGracefully(ctx context.Context) {
	s.awaitProbes(ctx)
	if s.cfg.FindPort {
		s.history.ports = s.launch.finder.Memory()
	}
	s.history.pause, s.history.crashed = 0, false
	s.stopAndCleanUp(ctx, s.cfg.IdleGrace)
}

// stopAndCleanUp stops the handler's processes, and removes what would be in the way of the next ones.
func (s *Supervisor) stopAndCleanUp(ctx context.Context, grace time.Duration) {
	s.cfg.Proxy.Reset() // many servers wait for idle connections before they exit
	s.stopProcesses(grace)
	s.cfg.Proxy.Reset()
	if s.hasTerminal() {
		process.TakeTerminal(os.Stdin)
	}
	// Most servers leave their socket file behind, and cannot bind while it exists.
	if network, path := s.cfg.Proxy.Address(); network == "unix" {
		if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket && errors.Is(s.cfg.Proxy.CheckListening(ctx), syscall.ECONNREFUSED) {
			_ = os.Remove(path) // if this fails, the handler reports it
		}
	}
	if s.launch == nil {
		s.neighbors.release()
	}
}

// wakeForRequests starts the handler whenever there is a reason, until a start succeeds or ctx is done.
func (s *Supervisor) wakeForRequests(ctx context.Context) error {
	for {
		s.awaitReasonToStart(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		switch {
		case s.State() == Stopping: // see stopForRestart and stopAfterFault
			s.changeState(StateChange{To: Waking, Cause: s.history.restartCause})
			s.stalls.setRunning(true) // wake has a limit of its own
		case s.awaitStartAdmission(ctx):
			s.changeState(StateChange{To: Waking})
		default:
			continue
		}
		err := s.wake(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			s.history.longest, s.history.givenUp = max(s.history.longest, time.Since(s.since)), 0
			if s.ReadyPath == nil || s.history.crashed { // it was also ready before its crash
				s.unconfirmedStart.Store(newStartAttempt())
			} else {
				s.failure.Store(nil)
			}
			s.refused.Store(false)
			return nil
		}
		if !errors.Is(err, portlock.ErrTaken) {
			err = fmt.Errorf("%v%s", err, s.blockedPortHint())
		}
		s.failWake(ctx, s.currentStartAttempt(), err)
	}
}

// failWake fails the requests of a, and returns in the state Asleep when the next start may begin.
func (s *Supervisor) failWake(ctx context.Context, a *startAttempt, cause error) {
	s.history.pause = min(max(2*s.history.pause, minWakeRetryDelay), maxWakeRetryDelay)
	cause = fmt.Errorf("%w: %v", ErrWakeFailed, cause)
	s.recordFailure(cause)
	s.changeState(StateChange{To: Stopping, Cause: cause, Pause: s.history.pause})
	s.failStartAttempt(a, cause)
	if s.history.crashed {
		s.stopAndCleanUp(ctx, s.cfg.FaultGrace)
	} else {
		s.stopAndCleanUp(ctx, s.cfg.IdleGrace)
	}
	s.changeState(StateChange{To: Asleep, Cause: cause})
	_ = wait.Sleep(ctx, s.history.pause) // the caller checks ctx
}

// blockedPortHint returns an addition to the reason of a failed start if no server can listen at the
// handler's last address, and otherwise "".
func (s *Supervisor) blockedPortHint() string {
	network, address := s.cfg.Proxy.Address()
	if network == "unix" || s.cfg.FindPort && s.history.ports.Port == 0 || s.cfg.Reaper.AnyRunning() {
		return "" // the port in PORT was free, or the handler itself may have the port
	}
	l, err := net.Listen(network, address)
	if err == nil {
		_ = l.Close()
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return ""
	}
	return fmt.Sprintf(" (its address %s is in use. Unless a server sets SO_REUSEADDR, closed connections block its port for a minute: "+
		"set that option, or listen on $PORT without "+contract.SettingName("upstream_url")+")", address)
}

// wake starts the handler, and waits until it is ready.
func (s *Supervisor) wake(ctx context.Context) error {
	limit := max(cmp.Or(s.cfg.WakeTimeout, fallbackWakeTimeout), startTimeoutFactor*max(s.history.longest, s.history.givenUp))
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	missing, last := "it accepted no connections", 0
	err := s.start(ctx, wakeProbeInterval)
	if err == nil { // at the first start, readiness probes keep requests away until then
		missing = "its " + contract.SettingName("ready_path") + " did not return 200"
		last, err = s.awaitReadyPath(ctx)
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	s.history.givenUp = min(limit, fallbackWakeTimeout) // the handler may only have become slower
	problem := fmt.Sprintf("%s within %s", missing, limit.Round(time.Millisecond))
	if last != 0 {
		problem += fmt.Sprintf(" (last status: %d)", last)
	}
	return errors.New(problem)
}

// awaitReadyPath also returns the status of the last check that has ended, or 0.
func (s *Supervisor) awaitReadyPath(ctx context.Context) (lastStatus int, _ error) {
	for {
		status, ok := s.probeReadyPath(ctx)
		if ok || s.CheckPort() != nil { // requests get that error
			return status, nil
		}
		if ctx.Err() == nil {
			lastStatus = status
		}
		if err := cmp.Or(s.earlyExitError(), wait.Sleep(ctx, max(wakeProbeInterval, time.Since(s.since)/readyPathIntervalDivisor))); err != nil {
			return lastStatus, err
		}
		s.findPort(ctx)
	}
}
