package queue

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// A function sends Retry-After either to make a call poll, or because it is overloaded. weir cannot tell which, so it
// follows the header and counts each attempt. Under overload, good calls would then become dead letters. Such a response
// therefore does not use up a call's last attempt while other calls still succeed in their late attempts. This rule never
// delays a call that succeeds within its attempts.

const (
	// minAttemptsToSpare is the lowest attempt limit to which the rule applies. A user who allows fewer wants calls to fail
	// early.
	minAttemptsToSpare = 5
	// maxSpared is how often a call can keep its last attempt. These extra tries are spread over spreadShare of the time
	// that the backlog needs, so that about one in three succeeds.
	maxSpared   = 40
	spreadShare = 2.0 / 3
)

// latestTime is a time that only grows, in Unix milliseconds.
type latestTime struct{ atomic.Int64 }

func (t *latestTime) raise(to int64) {
	if to > t.Load() { // a lost race loses only milliseconds
		t.Store(to)
	}
}

// spareLastAttempt must be called after each attempt. It returns r, or a retry if the call keeps its last attempt.
func (j *job) spareLastAttempt(r jobDecision, a *Response, rules *function.RetryPolicy, now time.Time) jobDecision {
	rec, f := r.rec, j.queue
	if rec.State == StateSucceeded && rec.Attempts >= (rules.Attempts+1)/2 {
		f.lateSuccessAt.raise(now.UnixMilli())
	}
	least, asked := retryAfter(rules, a.Status, a.Header, now)
	othersSucceed := now.Sub(time.UnixMilli(f.lateSuccessAt.Load())) < 2*max(least, rules.MaxWait)
	if rec.State != StateDead || !asked || !othersSucceed || rules.Attempts < minAttemptsToSpare || rec.Spared >= maxSpared {
		return r
	}
	// Spread the retries over a part of the time that the backlog needs. That time is overestimated at first, when all
	// retries arrive together, so an exponential backoff caps it.
	spread := rules.MaxWait
	if p := j.q.Progress(f.ref); p.PerSecond > 0 {
		needed := float64(p.Queued+p.Running+p.Retrying) / p.PerSecond * float64(time.Second)
		spread = time.Duration(min(needed*spreadShare, float64(exponentialDelay(rules.MaxWait, maxRetryAfter, 1+rec.Spared))))
	}
	delay := least + jitterDelay(spread, j.q.random())
	if rec.Attempts < rec.MaxAttempts || now.Add(delay).After(j.expiry()) {
		return r
	}
	rec.Attempts--
	rec.Spared++
	rec.State, rec.Next = StateRetrying, now.Add(delay)
	rec.Reason = fmt.Sprintf("the function answered %d with Retry-After; the call keeps its last attempt while others succeed. For a quota, set %s", a.Status, contract.SettingName("weir/async-rate"))
	return jobDecision{action: actionRetryLater, delay: delay, rec: rec, response: a}
}
