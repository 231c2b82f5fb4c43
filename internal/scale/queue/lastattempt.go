package queue

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// Retry-After comes from a function that lets its calls poll, and from one that is overloaded. The two look the same until a call
// runs out of attempts, so weir follows the header until then. But while other calls still succeed in their late attempts, such a
// response does not use up the last one. A call that succeeds within its attempts is never delayed by this.

const (
	// minAttemptsToSpare: a user who allows fewer attempts wants an early end.
	minAttemptsToSpare = 5
	// maxSpared is how often a call keeps its last attempt. With spreadShare, about every third of these tries succeeds.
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

// spareLastAttempt is called with the decision after each attempt, and returns the one that counts.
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
	// The calls are spread over a part of the time that all of them need. That time is overestimated at first, because they have
	// come back together.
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
