package local

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A version is on trial while fallback.go has an alternative to it. This file decides whether its process has worked, or has
// failed to start. An open port proves little, because servers such as gunicorn open theirs before they load the application.

const (
	// trialRetryTime is how long a version may fail before weir gives it up. The restart delays allow three attempts in
	// that time. It is shorter than missingProgramPatience, after which the waiting requests would fail.
	trialRetryTime = crashLoopDelay
	// minTrialPatience is how long a start may take at least, also if requests are not held for that long.
	minTrialPatience = closedPortPatience
)

// judgeExit is called when a process has exited by itself after runTime, and the next one would start after delay.
// It returns true if the replica's version was given up, which stops the replica.
func (p *Provider) judgeExit(r *replica, err error, runTime, delay time.Duration) (abandoned bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	exit, exited := errors.AsType[*exitError](err)
	if !exited {
		exit = &exitError{}
	}
	wasReady := r.startTime > 0
	ranLong := wasReady && runTime >= restartBackoffResetTime
	// A client may be able to crash it, and must not bring back a version that lacks a login.
	if exit.succeeded || exit.hadRequest || ranLong {
		r.recordWorking()
		return false
	}
	keepsExiting := delay >= crashLoopDelay
	// After an OOM kill, the next attempt may get more memory.
	failedSlowly := !wasReady && !exit.oomKilled && runTime >= trialRetryTime
	if !keepsExiting && !failedSlowly {
		return false
	}
	return r.abandonVersion(exitFailure(r.name, describeExit(err, runTime)))
}

// hasHadRequest reports whether the gateway has sent a request to a process of r that has taken it, or still has it.
func (p *Provider) hasHadRequest(r *replica, uid string) bool {
	sent := p.cfg.Uses()[r.def.ref].Pods[r.name]
	return sent.UID == uid && (sent.Attempts > 0 || sent.Running > 0 || sent.Light > 0)
}

// watchTrial gives up a version on trial whose process runs on, but does not get ready. It returns when the process is ready,
// or when done is closed. As in an outage, the time in which the command works does not count.
func (s *watchdogSession) watchTrial(done <-chan struct{}) {
	p := s.r.workload.provider
	var start, missingProgram outageClock
	for {
		select {
		case <-done:
			return
		case <-time.After(outagePollInterval):
		}
		patience, onTrial := p.trialPatience(s.r)
		if !onTrial {
			return
		}
		s.mu.Lock()
		missing := s.missing
		s.mu.Unlock()
		switch {
		case p.lacksDependency(s.r): // it may be waiting for that
			start = outageClock{}
		case missing != "" && missingProgram.hasRunOut(s.process.Pid, trialRetryTime):
			p.failTrial(s.r, s.r.missingProgramFailure(missing))
		case start.hasRunOut(s.process.Pid, patience):
			p.failTrial(s.r, function.FailedVersion{
				Cause:   "it does not get ready",
				Details: fmt.Sprintf("%s was not ready after %s", s.r.name, patience),
				Remedy:  "Correct or undo the change; if the start needs more time, raise weir/hold-timeout.",
			})
		}
	}
}

// trialPatience returns how long the process of r may take to get ready, if it is on trial and has not been ready yet.
// That is no less than requests wait for a start from zero.
func (p *Provider) trialPatience(r *replica) (_ time.Duration, onTrial bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := r.workload
	wasReady := r.startTime > 0 || w.isStarted(r)
	if wasReady || r.isStopRequested() || !w.hasAlternative() {
		return 0, false
	}
	hold := cmp.Or(w.def.spec.HoldTimeout, p.cfg.HoldTime)
	return max(p.minTrialPatience, hold, 2*w.fallback.startTime.Round(time.Second)), true
}

func (p *Provider) lacksDependency(r *replica) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, isMissing := r.workload.missingDependency()
	return isMissing
}

func (p *Provider) failTrial(r *replica, failure function.FailedVersion) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.abandonVersion(failure)
}
