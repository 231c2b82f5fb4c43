package dispatch

import (
	"math/bits"
	"time"
)

// A pod that fails at once always has a free slot, so it would get most requests. This file has the rule by which
// a gateway avoids it, and trial.go says which requests it still gets.

// Outcome is what an attempt says about the health of its pod.
type Outcome uint8

const (
	OutcomeUnknown Outcome = iota // for example, the pod was full, or the client has left
	OutcomeSuccess
	OutcomeFailure
)

const (
	// A pod is failing if its last historyLength outcomes were all failures, and working if at most toleratedFailures were.
	historyLength, toleratedFailures = 10, 2
	allFailed                        = 1<<historyLength - 1
	// While slow requests fill the other pods, a healthy pod may get only requests that would fail anywhere. So trials follow
	// each other closely until the others have served successesAsProof requests. Then the pause doubles with each that fails.
	successesAsProof             = 5
	unprovenPause                = 50 * time.Millisecond
	minTrialPause, maxTrialPause = time.Second, 30 * time.Second
	// A pod is sick after sickAfter failed trials. A burst of bad requests can make any pod fail for a moment,
	// which is worth neither a warning nor a replica.
	sickAfter = 3
)

// health is what this gateway has got from one pod.
type health struct {
	history     uint16 // a bit for each failure, the last outcome lowest
	lastSuccess time.Time
	streak      streak // valid while the pod is failing
}

// streak is a series of at least historyLength failures. Its positions are values of the counters in healthTotals.
type streak struct {
	number                             uint64
	successesAtStart, successesAtTrial uint64
	failedTrials                       int
	lastFailure, nextTrial             time.Time
	sick                               bool
}

// healthTotals count over all pods of a function.
type healthTotals struct {
	successes, streaks uint64
	// mayHaveFailing is false only if no pod is failing.
	mayHaveFailing bool
}

func (h *health) failing() bool { return h.history == allFailed }

func (h *health) working() bool { return bits.OnesCount16(h.history) <= toleratedFailures }

func (h *health) sick() bool { return h.failing() && h.streak.sick }

func (h *health) addSuccess(all *healthTotals, now time.Time) {
	h.history, h.lastSuccess = h.history<<1&allFailed, now
	all.successes++
}

func (h *health) addFailure(all *healthTotals, isTrial bool, now time.Time) {
	s, failedBefore := &h.streak, h.failing()
	h.history = h.history<<1&allFailed | 1
	switch {
	case !h.failing():
		return
	case !failedBefore:
		all.streaks++
		all.mayHaveFailing = true
		*s = streak{number: all.streaks, successesAtStart: all.successes}
		s.postponeTrial(all, now)
	case isTrial && s.isProven(all):
		s.failedTrials++
		s.sick = s.failedTrials >= sickAfter
		s.postponeTrial(all, now)
	}
	s.lastFailure = now
}

func (s *streak) isProven(all *healthTotals) bool {
	return all.successes-s.successesAtStart >= successesAsProof
}

func (s *streak) postponeTrial(all *healthTotals, now time.Time) {
	pause := unprovenPause
	if s.isProven(all) {
		pause = min(minTrialPause<<min(max(s.failedTrials-1, 0), 10), maxTrialPause)
	}
	s.successesAtTrial, s.nextTrial = all.successes, now.Add(pause)
}
