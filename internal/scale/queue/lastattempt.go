package queue

import (
	"fmt"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// A call does not die while its failure is shared by many. That is so during an Outage, and for a while after another call has
// succeeded only after many attempts, as under a quota. The last attempt is then repeated, so a call that succeeds within its
// attempts is never delayed.

const (
	// minAttemptsToSpare is the lowest attempt limit to which the rule applies. A user who allows fewer wants no more requests.
	minAttemptsToSpare = 5
	// maxSpared is how often a call can keep its last attempt, unless an Outage lasts.
	maxSpared = 40
)

// canBeSpared is false after a crash. That looks shared, because its neighbors fail too, but each further attempt would crash them again.
func canBeSpared(r *storage.Record, rules *function.RetryPolicy) bool {
	return rules.Attempts >= minAttemptsToSpare && !strings.HasSuffix(r.Reason, reasonCrashed)
}

// stageOf returns the stage in which the pacer sees a call.
func stageOf(r *storage.Record, rules *function.RetryPolicy) retry.Stage {
	return retry.StageOf(rules, r.Attempts, canBeSpared(r, rules))
}

// spareLastAttempt returns r, or a retry if the call keeps its last attempt.
func (j *job) spareLastAttempt(r jobDecision, a *Response, rules *function.RetryPolicy, now time.Time) jobDecision {
	rec := r.rec
	if rec.State != storage.StateDead || rec.Attempts < rec.MaxAttempts || !canBeSpared(rec, rules) {
		return r
	}
	least, _ := retry.After(rules, a.Status, a.Header, now)
	p, spread, spared := j.q.Progress(j.queue.ref), rules.MaxWait, rec.Spared+1
	switch mode := j.queue.pacer.SharedFailure(now, rules, least, p.Retrying+p.Running); {
	case mode == retry.Outage:
		spared = rec.Spared // it is bounded by its time
	case mode == retry.NoFailureMode, spared > maxSpared:
		return r
	case p.PerSecond > 0:
		// Spread over two thirds of the time left, which is overestimated at first, one in three succeeds.
		left := float64(p.Queued+p.Running+p.Retrying) / p.PerSecond * float64(time.Second)
		step := spared
		if least == 0 { // it may be a bad record among flaky ones, which should not wait long
			step = 1 + spared/8
		}
		spread = time.Duration(min(left*2/3, float64(retry.ExponentialDelay(rules.MaxWait, retry.MaxAfter, step))))
	}
	delay := least + retry.Jitter(spread, j.q.random())
	if now.Add(delay).After(j.expiry()) {
		return r
	}
	rec.State, rec.Next, rec.Attempts, rec.Spared = storage.StateRetrying, now.Add(delay), rec.Attempts-1, spared
	rec.Reason = fmt.Sprintf("the function answered %d; the call keeps its last attempt while many fail. For a quota, set %s", a.Status, contract.SettingName("weir/async-rate"))
	return jobDecision{action: actionRetryLater, delay: delay, rec: rec, response: a}
}
