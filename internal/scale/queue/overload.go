package queue

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// maxRounds is the most rounds into which a call's attempts are divided. By default, each attempt is one.
	maxRounds = 10
	// minRounds is how many must be over for a verdict: that of the first attempts, and two of retries to compare.
	minRounds = 3
	// Under overload, the chance of a retry is steady: it grows by less than maxChanceGrowth, and falls by less than maxChanceFall.
	maxChanceGrowth = 3
	maxChanceFall   = 2
	// It is overload if the remaining attempts would serve less than minServedShare of the calls, or less than
	// minLateServedShare in the last lateRounds.
	minServedShare     = 0.5
	minLateServedShare = 0.9
	lateRounds         = 3
)

// overloadDetector tells the meanings of Retry-After apart. If a function lets its calls poll, they succeed before their
// attempts run out. If some records are bad, the chance falls with each attempt. If it is overloaded, a few calls succeed in
// each round, but too few for the rest to get a turn. While no retry succeeds, all three look the same, and none is assumed.
//
// It has no clock of its own, and is not safe for concurrent use.
type overloadDetector struct {
	// rounds have the attempts that have succeeded or got a Retry-After.
	rounds [maxRounds]attemptStats
}

// roundOf returns the round of an attempt of a call that has had earlier ones, and the number of rounds.
func roundOf(earlier int, rules *function.RetryPolicy) (round, rounds int) {
	attempts := max(rules.Attempts, earlier+1) // the setting may have been lowered
	rounds = min(attempts, maxRounds)
	return earlier * rounds / attempts, rounds
}

func (d *overloadDetector) recordSuccess(now time.Time, rules *function.RetryPolicy, earlier int) {
	d.add(now, rules, earlier, 0)
}

func (d *overloadDetector) add(now time.Time, rules *function.RetryPolicy, earlier int, failed float64) {
	round, _ := roundOf(earlier, rules)
	d.rounds[round].add(now, max(rules.MaxWait, time.Second), failed)
}

// recordRetryAfter counts a response that asks for a wait. It judges by the rounds before this one, whose successes may still be running.
func (d *overloadDetector) recordRetryAfter(now time.Time, rules *function.RetryPolicy, earlier int) (overloaded bool) {
	d.add(now, rules, earlier, 1)
	round, rounds := roundOf(earlier, rules)
	if round < minRounds {
		return false
	}
	for _, t := range d.rounds[round:] {
		if t.all*decayWeight(now.Sub(t.updated), rules.MaxWait) >= minConsecutiveResults && t.failureRatio() < mostlyFailingRatio {
			return false // a round is ahead in which most calls succeed
		}
	}
	middle := (round + 1) / 2
	before, chance := successRatio(d.rounds[1:middle]), successRatio(d.rounds[middle:round])
	if chance >= maxChanceGrowth*before || before >= maxChanceFall*chance {
		return false
	}
	// A limit lets the same number of calls through each time. The attempts are counted from where the chance was measured.
	measuredAt := float64(middle+round-1) / 2
	served := chance * float64(rules.Attempts) * (1 - measuredAt/float64(rounds))
	return served < minServedShare || round >= rounds-lateRounds && served < minLateServedShare
}

// successRatio returns the share of successes in some rounds. It is 0 if they have faded to less than half of one.
func successRatio(rounds []attemptStats) float64 {
	var good, all float64
	for _, t := range rounds {
		good, all = good+t.all-t.failed, all+t.all
	}
	if good < 0.5 {
		return 0
	}
	return good / all
}
