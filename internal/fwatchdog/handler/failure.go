package handler

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

// A handler that has failed to start again makes its pod unready. Such a pod may get no requests, so the Supervisor
// repeats the start by itself, and decides without a response whether that has worked.

const (
	// The delay of a start that no request waits for doubles from minRetryDelay to maxRetryDelay.
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second
	// A handler on trial has recovered when it has run for recoveryTimeFactor times as long as in its last failed trial,
	// but at least for minRecoveryTime and at most for appLoadingWindow.
	recoveryTimeFactor = 2
	minRecoveryTime    = 2 * time.Second
)

// StartFailure returns the error of the last start until the handler has recovered, and otherwise nil.
func (s *Supervisor) StartFailure() error {
	if s == nil {
		return nil
	}
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// recordFailure must precede the change of the state.
func (s *Supervisor) recordFailure(cause error) {
	h := &s.history
	if s.failure.Swap(&cause) == nil {
		h.retryDelay, h.failedTrial = 0, 0
	}
	h.retryDelay = min(max(2*h.retryDelay, minRetryDelay), maxRetryDelay)
	if ran := time.Since(s.since); s.State() != Waking && ran < appLoadingWindow { // a later exit is no failure to load
		h.failedTrial = ran
	}
}

// clearFailureWhenStable ends the failure of a handler that keeps running. ctx ends with the state Serving.
func (s *Supervisor) clearFailureWhenStable(ctx context.Context) {
	if wait.Sleep(ctx, min(max(recoveryTimeFactor*s.history.failedTrial, minRecoveryTime), appLoadingWindow)) == nil {
		s.failure.Store(nil)
	}
}

// awaitReasonToStart returns when a request waits for the handler, when a failed start is to be repeated, or when ctx is done.
func (s *Supervisor) awaitReasonToStart(ctx context.Context) {
	var retry <-chan time.Time
	if s.StartFailure() != nil {
		retry = time.Tick(s.history.retryDelay)
	}
	for {
		select {
		case <-s.currentStartAttempt().wanted.Done():
		case <-ctx.Done():
		case <-retry:
			if s.cfg.Draining() {
				continue
			}
		}
		return
	}
}

// awaitStartAdmission is awaitAdmission, and reports for how long no request waits for the admission.
func (s *Supervisor) awaitStartAdmission(ctx context.Context) (admitted bool) {
	if wanted := s.currentStartAttempt().wanted; wanted.Err() == nil && s.cfg.AwaitAdmission != nil {
		s.cfg.OnEvent(BackgroundStart{})
		defer s.cfg.OnEvent(BackgroundStartEnded{})
		defer context.AfterFunc(wanted, func() { s.cfg.OnEvent(BackgroundStartEnded{}) })()
	}
	return s.awaitAdmission(ctx)
}
