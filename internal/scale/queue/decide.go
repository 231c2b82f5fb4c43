package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Reasons of calls that have failed or are dead.
const (
	reasonCancelled          = "cancelled"
	reasonNonRetryableStatus = "status" // neither 2xx nor retried
	reasonAttemptsExhausted  = "attempts"
	reasonExpired            = "expired"
	reasonUndecodable        = "undecodable"
	reasonCallback           = "callback" // of a dead letter that is a callback, before the callback's own reason
)

// jobAction is what happens to a job.
type jobAction int

const (
	// actionAck: everything is stored already.
	actionAck jobAction = iota
	// actionRequeue: nothing has changed; deliver it again after delay.
	actionRequeue
	// actionHoldForPacer: like actionRequeue, but the pacer may recall it.
	actionHoldForPacer
	// actionRetryLater: store its record, and deliver it again after delay.
	actionRetryLater
	// actionComplete: store its record and its callback, and acknowledge it.
	actionComplete
	// actionDeadLetter: like actionComplete, and add it to the dead letters.
	actionDeadLetter
)

// jobDecision has what happens to a job, and its new record.
type jobDecision struct {
	action jobAction
	delay  time.Duration
	stage  retry.Stage // for actionHoldForPacer
	rec    *storage.Record
	// response is the last one, or nil.
	response *Response
}

// asCancelled returns the last record of a call that is canceled now.
func asCancelled(r *storage.Record) *storage.Record {
	done := *r
	done.State, done.Reason, done.Next, done.Ended = storage.StateFailed, reasonCancelled, time.Time{}, time.Now()
	done.Parked = nil
	return &done
}

func (j *job) cancelledDecision() jobDecision {
	return jobDecision{action: actionComplete, rec: asCancelled(j.record())}
}

// interruptedDecision requeues a call that the shutdown of weir or of its pod has interrupted. It does not use up an
// attempt.
func (j *job) interruptedDecision() jobDecision {
	rec := *j.record()
	rec.State, rec.Started = rec.WaitingState(), time.Time{}
	return jobDecision{action: actionRetryLater, rec: &rec}
}

func (j *job) expiredDecision() jobDecision {
	rec := *j.record()
	rec.State, rec.Next, rec.Ended = storage.StateDead, time.Time{}, time.Now()
	rec.Reason = withCause(reasonExpired, rec.Reason)
	return jobDecision{action: actionDeadLetter, rec: &rec}
}

// withCause returns a reason with its cause.
func withCause(reason, why string) string {
	if why == "" {
		return reason
	}
	return reason + ": " + why
}

func (j *job) undecodableDecision(err error) jobDecision {
	if errors.Is(err, storage.ErrNewerFormat) {
		return j.leaveToNewerInstance(err)
	}
	rec := *j.record()
	rec.State, rec.Reason, rec.Next, rec.Ended = storage.StateDead, withCause(reasonUndecodable, err.Error()), time.Time{}, time.Now()
	rec.Undecodable = true
	return jobDecision{action: actionDeadLetter, rec: &rec}
}

// decide returns what happens to a call after its request to a pod. cut is the error of the
// request's context.
func (j *job) decide(e *fleet.Entry, a Response, cut error, cancelled bool) jobDecision {
	rec := *j.record()
	now := time.Now()
	if cut != nil && a.Reason != "" {
		switch {
		case cancelled:
			return j.cancelledDecision()
		case errors.Is(cut, context.DeadlineExceeded) && a.Began:
			a.Status, a.Reason = http.StatusGatewayTimeout, fmt.Sprintf("it ran for longer than %v (WEIR_ASYNC_MAX_TIME)", j.q.cfg.MaxRun)
		case j.q.runCtx.Err() != nil:
			return j.interruptedDecision() // weir is stopping
		}
	}
	if a.cutByStop() {
		if cancelled {
			return j.cancelledDecision()
		}
		j.q.cfg.Log.Warn("a replica has stopped before its asynchronous call had ended; the call runs again, and uses no attempt. To give calls more time, see docs/guides/deploying.md",
			"function", rec.Function, "replica", a.StoppingPod, "call_id", loggedCallID(rec.CallID), "after", a.Took.Round(time.Second))
		return j.interruptedDecision()
	}
	if a.Began {
		rec.LastStderr = j.q.stderrOf(e, &a)
	}
	rules := &e.Function().Spec.Retry
	sharedKill := sharesOOMKills(&rec, &a, e.Function())
	r := decide(&rec, a, *rules, decisionInput{now, j.expiry(), j.q.random, int(j.queue.refusedInRow.Load()), "the function"})
	countHarm(&rec, &a, sharedKill, now)
	r = j.spareLastAttempt(r, &a, rules, now)
	if cancelled && r.action == actionRetryLater {
		j.setRecord(r.rec)
		return j.cancelledDecision()
	}
	if r.action == actionRetryLater && a.Began && !sharedKill {
		// The last attempt comes before the expiry.
		if wait := min(waitAfterCrashOrHang(&rec, &a, rules, j.q.random), j.expiry().Sub(now)-lastAttemptMargin); wait > r.delay {
			r.delay, rec.Next = wait, now.Add(wait)
		}
	}
	return r
}

// lastAttemptMargin shortens the waits after a crash or hang: they end at least this long before the call expires.
const lastAttemptMargin = time.Minute

// decisionInput has the input of a decision. expiry is until when the call may wait. random returns values in
// [0,1). refusals is the number of consecutive refusals of the function's calls.
type decisionInput struct {
	now, expiry time.Time
	random      func() float64
	refusals    int
	responder   string // for the reason: "the function" or "the receiver"
}

// decide returns what happens to a call after a response. It changes rec.
func decide(rec *storage.Record, a Response, rules function.RetryPolicy, at decisionInput) jobDecision {
	if !a.Began {
		rec.State = rec.WaitingState()
		rec.Refusals++
		rec.Reason = rejectionReasonOf(a)
		// The call is delivered again at its expiry, and becomes a dead letter.
		delay := min(rejectionBackoff(max(rec.Refusals, at.refusals), at.random), max(0, at.expiry.Sub(at.now)))
		rec.Next = at.now.Add(delay)
		return jobDecision{action: actionRetryLater, delay: delay, rec: rec}
	}
	rec.Refusals = 0
	rec.Attempts++
	rec.MaxAttempts = max(1, rules.Attempts)
	rec.Code, rec.Ended, rec.AttemptSeconds = a.Status, at.now, a.Took.Seconds()
	rec.Reason, rec.Next = "", time.Time{}
	why := fmt.Sprintf("%s answered %d", at.responder, a.Status)
	if a.Reason != "" {
		why = gatewayErrorReason(a)
	} else if cause := cmp.Or(a.Header.Get(contract.HeaderTimeoutExceeded), a.Failure.Text); cause != "" {
		why = storage.TruncateReason(withCause(why, cause))
	}
	r := jobDecision{action: actionComplete, rec: rec, response: &a}
	switch {
	case !isRetried(&rules, &a) && a.Status/100 == 2:
		rec.State = storage.StateSucceeded
		return r
	case !isRetried(&rules, &a):
		r.action, rec.State, rec.Reason = actionDeadLetter, storage.StateFailed, withCause(reasonNonRetryableStatus, why)
		return r
	case rec.Attempts >= rec.MaxAttempts:
		return r.asDeadLetter(withCause(reasonAttemptsExhausted, why))
	}
	delay, asked := retry.After(&rules, a.Status, a.Header, at.now)
	if !asked || at.now.Add(delay).After(at.expiry) { // Retry-After must not end the retries
		delay = retry.BackOff(&rules, rec.Attempts, at.random)
	}
	rec.Next = at.now.Add(delay)
	if rec.Next.After(at.expiry) {
		return r.asDeadLetter(withCause(reasonExpired, why))
	}
	rec.State, rec.Reason = storage.StateRetrying, why
	return jobDecision{action: actionRetryLater, delay: delay, rec: rec, response: &a}
}

func (r jobDecision) asDeadLetter(reason string) jobDecision {
	r.action = actionDeadLetter
	r.rec.State, r.rec.Reason, r.rec.Next = storage.StateDead, reason, time.Time{}
	return r
}

// rejectionReasonOf returns the reason why no handler has started a call.
func rejectionReasonOf(a Response) string {
	if a.Reason != "" {
		return gatewayErrorReason(a)
	}
	return fmt.Sprintf("refused with %d", a.Status)
}

// gatewayErrorReason returns the reason and the text of weir's own response.
func gatewayErrorReason(a Response) string {
	said := string(a.Body[:min(len(a.Body), storage.MaxReasonLength)])
	return storage.TruncateReason(withCause(a.Reason, strings.TrimSpace(said)))
}

// rejectionRetry has the waits of calls that no handler has started. Half of the wait is random, so that they
// are not all delivered at once.
var rejectionRetry = function.RetryPolicy{MinWait: time.Second, MaxWait: 30 * time.Second, Jitter: function.EqualJitter}

func rejectionBackoff(n int, random func() float64) time.Duration {
	return retry.BackOff(&rejectionRetry, n, random)
}

// isRetried reports whether a call is tried again after this response, if there are attempts left.
// It is if the function has not responded completely, because the result is unknown.
func isRetried(rules *function.RetryPolicy, a *Response) bool {
	return a.Reason != "" || a.FailedLate || slices.Contains(rules.Codes, a.Status)
}
