package handler

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
)

// The restart after Config.MaxRequests. It interrupts only endless streams and the clients of the handler's other ports.
// For all other work, it is postponed.

const (
	finishPollInterval = 10 * time.Millisecond
	// How long requests are held for endless streams, and for work in the background.
	restartStreamTimeout     = 5 * time.Second
	restartBackgroundTimeout = 10 * time.Second
	// slowRestartThreshold is when a RestartSlow is reported.
	slowRestartThreshold = 10 * time.Second
	// After a postponement, the handler serves for restartRetryFactor times as long as it has held requests, and at least minRestartRetryDelay.
	restartRetryFactor   = 5
	minRestartRetryDelay = time.Second
)

var (
	errRequestOverdue  = errors.New("a request takes long, and would hold all others")
	errDraining        = errors.New("fwatchdog is shutting down")
	errRestartDeferred = errors.New("other replicas restart")
)

// watchRequestCount closes finished when a handler in the state FinishingBeforeRestart may be stopped. No request can
// reach it by then.
func (s *Supervisor) watchRequestCount(ctx context.Context, work *activityWatcher, finished chan<- struct{}) {
	var reported bool
	for {
		select {
		case <-s.finishing:
		case <-ctx.Done():
			return
		}
		if s.State() != FinishingBeforeRestart { // the signal was for an earlier process
			continue
		}
		s.resolvePreemptFromState()
		report := time.AfterFunc(slowRestartThreshold, func() { s.cfg.OnEvent(RestartSlow{slowRestartThreshold}) })
		err := s.awaitWorkFinished(ctx, work)
		report.Stop()
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			close(finished)
			return
		}
		s.postponeRestart(err)
		if !reported && err != errDraining && err != errRestartDeferred {
			reported = true
			s.cfg.OnEvent(RestartPostponed{err})
		}
	}
}

// awaitWorkFinished waits for the end of the handler's work, or returns why requests must not be held any longer.
func (s *Supervisor) awaitWorkFinished(ctx context.Context, work *activityWatcher) error {
	if err := s.checkSignalPermission(); err != nil {
		return err
	}
	if !s.cfg.MeasureWork {
		return s.awaitRequestsFinished(ctx, contract.MinIdleBeforePreempt)
	}
	var deadline time.Time
	for {
		if err := s.awaitRequestsFinished(ctx, contract.MinIdleBeforePreempt-minIdleBeforeSleep); err != nil {
			return err
		}
		deadline = wait.Earlier(deadline, time.Now().Add(restartBackgroundTimeout))
		use := work.measure(ctx, minIdleBeforeSleep)
		if use.Kind == "" {
			return s.awaitRequestsFinished(ctx, contract.MinIdleBeforePreempt)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s (to restart it regardless, set %s=false)", use.Text, contract.SettingName("awake_while_busy"))
		}
		s.admitLightRequests(ctx)
	}
}

// awaitRequestsFinished returns nil when no job runs, and none has written for the time quiet.
func (s *Supervisor) awaitRequestsFinished(ctx context.Context, quiet time.Duration) error {
	for {
		s.mu.Lock()
		l, overdue, deferred := &s.jobs, s.hasOverdueRequest(), s.defersRestart()
		done := len(l.running) == 0 && time.Since(l.lastWrite) >= quiet && (l.streams == 0 || time.Since(s.entered) >= restartStreamTimeout)
		s.mu.Unlock()
		switch {
		case s.cfg.Draining():
			return errDraining
		case deferred:
			return errRestartDeferred
		case overdue:
			return errRequestOverdue
		case done:
			return nil
		}
		if err := wait.Sleep(ctx, finishPollInterval); err != nil {
			return err
		}
	}
}

// admitLightRequests admits light requests between two measurements. During a measurement, they would look like work.
func (s *Supervisor) admitLightRequests(ctx context.Context) {
	set := func(passes bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.jobs.lightPasses = passes
	}
	set(true)
	s.failStartAttempt(s.currentStartAttempt(), nil) // the waiting requests ask again
	_ = wait.Sleep(ctx, preSleepMeasurePeriod)
	set(false)
}

// postponeRestart sends the waiting requests to the old process.
func (s *Supervisor) postponeRestart(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs.retry = time.Now().Add(max(minRestartRetryDelay, restartRetryFactor*time.Since(s.entered)))
	if cause != errRequestOverdue {
		s.jobs.retryIdle = s.jobs.retry
	}
	s.setStateLocked(Serving)
}

// stopForRestart stops a handler that has finished. It does not become Asleep, so it need not ask for admission again.
func (s *Supervisor) stopForRestart(ctx context.Context) {
	s.reportRestart()
	s.RequestStart()
	s.resumed.Store(nil)
	s.history.restartCause = ErrMaxRequests
	s.changeState(StateChange{To: Stopping, Cause: ErrMaxRequests})
	s.stopGracefully(ctx)
}

func (s *Supervisor) reportRestart() {
	s.mu.Lock()
	s.jobs.cutStreams = s.jobs.streams
	e := RestartEvent{Requests: s.jobs.count, Streams: s.jobs.streams}
	s.mu.Unlock()
	s.cfg.OnEvent(e)
}
