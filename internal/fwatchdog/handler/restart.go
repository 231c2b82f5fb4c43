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
	finishInterval = 10 * time.Millisecond
	// How long requests are held for endless streams, and for work in the background.
	streamTime     = 5 * time.Second
	backgroundTime = 10 * time.Second
	// longHold is when a LongHold is reported.
	longHold = 10 * time.Second
	// After a postponement, the handler serves for retryFactor times as long as it has held requests, and at least minRetry.
	retryFactor = 5
	minRetry    = time.Second
)

var (
	errOverdue  = errors.New("a request takes long, and would hold all others")
	errDraining = errors.New("fwatchdog is shutting down")
	errDeferred = errors.New("other replicas restart")
)

// watchCount closes finished when a handler in the state Finishing may be stopped. No request can reach it by then.
func (s *Supervisor) watchCount(ctx context.Context, work *workWatch, finished chan<- struct{}) {
	var reported bool
	for {
		select {
		case <-s.finishing:
		case <-ctx.Done():
			return
		}
		if s.State() != Finishing { // the signal was for an earlier process
			continue
		}
		s.answerFromState()
		report := time.AfterFunc(longHold, func() { s.cfg.OnEvent(LongHold{longHold}) })
		err := s.finish(ctx, work)
		report.Stop()
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			close(finished)
			return
		}
		s.postpone(err)
		if !reported && err != errDraining && err != errDeferred {
			reported = true
			s.cfg.OnEvent(RestartPostponed{err})
		}
	}
}

// finish waits for the end of the handler's work, or returns why requests must not be held any longer.
func (s *Supervisor) finish(ctx context.Context, work *workWatch) error {
	if err := s.maySignal(); err != nil {
		return err
	}
	if !s.cfg.MeasureWork {
		return s.awaitJobs(ctx, contract.QuietTime)
	}
	var deadline time.Time
	for {
		if err := s.awaitJobs(ctx, contract.QuietTime-restTime); err != nil {
			return err
		}
		deadline = wait.Earlier(deadline, time.Now().Add(backgroundTime))
		use := work.measure(ctx, restTime)
		if use.Kind == "" {
			return s.awaitJobs(ctx, contract.QuietTime)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s (to restart it regardless, set %s=false)", use.Text, contract.Name("awake_while_busy"))
		}
		s.passLight(ctx)
	}
}

// awaitJobs returns nil when no job runs, and none has written for the time quiet.
func (s *Supervisor) awaitJobs(ctx context.Context, quiet time.Duration) error {
	for {
		s.mu.Lock()
		l, overdue, deferred := &s.jobs, s.hasOverdueJob(), s.defersRestart()
		done := len(l.running) == 0 && time.Since(l.lastWrite) >= quiet && (l.streams == 0 || time.Since(s.entered) >= streamTime)
		s.mu.Unlock()
		switch {
		case s.cfg.Draining():
			return errDraining
		case deferred:
			return errDeferred
		case overdue:
			return errOverdue
		case done:
			return nil
		}
		if err := wait.For(ctx, finishInterval); err != nil {
			return err
		}
	}
}

// passLight admits light requests between two measurements. During a measurement, they would look like work.
func (s *Supervisor) passLight(ctx context.Context) {
	set := func(passes bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.jobs.lightPasses = passes
	}
	set(true)
	s.fail(s.current(), nil) // the waiting requests ask again
	_ = wait.For(ctx, lastLook)
	set(false)
}

// postpone sends the waiting requests to the old process.
func (s *Supervisor) postpone(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs.retry = time.Now().Add(max(minRetry, retryFactor*time.Since(s.entered)))
	if cause != errOverdue {
		s.jobs.retryIdle = s.jobs.retry
	}
	s.enterLocked(Serving)
}

// stopForRenewal stops a handler that has finished. It does not become Asleep, so it need not ask for room again.
func (s *Supervisor) stopForRenewal(ctx context.Context) {
	s.announceRenewal()
	s.Want()
	s.resumed.Store(nil)
	s.history.restartCause = ErrMaxRequests
	s.change(Change{To: Stopping, Cause: ErrMaxRequests})
	s.retire(ctx)
}

func (s *Supervisor) announceRenewal() {
	s.mu.Lock()
	s.jobs.cutStreams = s.jobs.streams
	e := Restart{Requests: s.jobs.count, Streams: s.jobs.streams}
	s.mu.Unlock()
	s.cfg.OnEvent(e)
}
