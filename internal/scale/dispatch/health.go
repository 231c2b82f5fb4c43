package dispatch

import (
	"math/bits"
	"time"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/base/wait"
)

// A pod that fails at once always has a free slot, so it would get most requests. This file has the rule by which
// a gateway ejects it. An ejected pod gets only occasional requests, called trials, which outlier.go chooses.

// Outcome is what an attempt says about the health of its pod. A failure is a 5xx, a gRPC status that corresponds to one,
// or a broken connection. Rejections, health checks, light requests and TCP connections do not count.
type Outcome uint8

const (
	OutcomeUnknown Outcome = iota // for example, the pod was full, or the client has left
	OutcomeSuccess
	OutcomeFailure
)

const (
	// A pod is failing if its last outcomeHistoryLength outcomes were all failures, and working if at most toleratedFailures were.
	outcomeHistoryLength, toleratedFailures = 10, 2
	allFailedMask                           = 1<<outcomeHistoryLength - 1
	// While slow requests fill the other pods, a healthy pod may get only requests that would fail anywhere. So trials follow
	// each other closely until the others have served successesUntilTrialBackoff requests. Then the pause doubles with each that fails.
	successesUntilTrialBackoff   = 5
	unconfirmedFailurePause      = 50 * time.Millisecond
	minTrialPause, maxTrialPause = time.Second, 30 * time.Second
	// Trials also follow each other closely while the other pods are stalled: all are full, and have taken no request for
	// stallLatencyFactor times as long as one usually takes, but at least for minTrialPause.
	stallLatencyFactor = 2
	// A pod is unhealthy after failedTrialsUntilUnhealthy failed trials, between which the others have served. A burst of bad requests can make
	// any pod fail for a moment, which is worth neither a warning nor a replica.
	failedTrialsUntilUnhealthy = 3
)

// podHealth records the outcomes of this gateway's attempts in one pod.
type podHealth struct {
	history     uint16 // a bit for each failure, the last outcome lowest
	lastSuccess time.Time
	streak      failureStreak // valid while the pod is failing
}

// failureStreak is a series of at least outcomeHistoryLength failures. number and the successesAt fields are readings of
// the counters in healthTotals.
type failureStreak struct {
	number                             uint64
	successesAtStart, successesAtTrial uint64
	failedTrials                       int
	lastFailure, lastTrial, nextTrial  time.Time
	// confirmations counts the failed trials that have followed a success elsewhere, the last at successesAtConfirmation.
	confirmations           int
	successesAtConfirmation uint64
}

// healthTotals count over all pods of a function.
type healthTotals struct {
	successes, streaks uint64
	usualTime          time.Duration // of the last successes
	lastStart          time.Time     // of a request that was no trial
	// mayHaveFailing is false only if no pod is failing.
	mayHaveFailing bool
}

func (h *podHealth) failing() bool { return h.history == allFailedMask }

func (h *podHealth) mostlySucceeds() bool { return bits.OnesCount16(h.history) <= toleratedFailures }

func (h *podHealth) unhealthy() bool {
	return h.failing() && h.streak.confirmations >= failedTrialsUntilUnhealthy
}

func (h *podHealth) addSuccess(all *healthTotals, took time.Duration, now time.Time) {
	h.history, h.lastSuccess = h.history<<1&allFailedMask, now
	all.successes++
	all.usualTime = (all.usualTime + took) / 2
}

func (h *podHealth) addFailure(all *healthTotals, isTrial bool, now time.Time) {
	s, failedBefore := &h.streak, h.failing()
	h.history = h.history<<1&allFailedMask | 1
	switch {
	case !h.failing():
		return
	case !failedBefore:
		all.streaks++
		all.mayHaveFailing = true
		*s = failureStreak{number: all.streaks, successesAtStart: all.successes}
		s.postponeTrial(all, now)
	case isTrial && s.isConfirmed(all):
		s.failedTrials++
		if all.successes > s.successesAtConfirmation {
			s.confirmations, s.successesAtConfirmation = s.confirmations+1, all.successes
		}
		s.postponeTrial(all, now)
	}
	s.lastFailure = now
}

func (s *failureStreak) isConfirmed(all *healthTotals) bool {
	return all.successes-s.successesAtStart >= successesUntilTrialBackoff
}

func (s *failureStreak) postponeTrial(all *healthTotals, now time.Time) {
	pause := unconfirmedFailurePause
	if s.isConfirmed(all) {
		pause = min(minTrialPause<<min(max(s.failedTrials-1, 0), 10), maxTrialPause)
	}
	s.successesAtTrial, s.lastTrial, s.nextTrial = all.successes, now, now.Add(pause)
}

// earliestTrialTime returns when a request that has arrived at that time, and finds the other pods full, may be a trial.
func (s *failureStreak) earliestTrialTime(all *healthTotals, arrived time.Time) time.Time {
	stalled := order.Latest(all.lastStart, arrived).Add(max(minTrialPause, stallLatencyFactor*all.usualTime))
	return wait.Earlier(s.nextTrial, order.Latest(stalled, s.lastTrial.Add(unconfirmedFailurePause)))
}
