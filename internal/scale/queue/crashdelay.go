package queue

import (
	"context"
	"math"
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

// A call that may have crashed or blocked its replica waits longer for its retry, so that other calls and requests can
// run. It keeps all its attempts, because weir cannot tell it from a harmless call that was running at the time of the
// crash.

const (
	// crashBackoffFactor multiplies the wait with each crash, up to maxCrashWait. With the default weir/retry-min-wait, a call causes
	// four crashes before it waits for longer than the ten minutes after which Kubernetes forgets them.
	crashBackoffFactor = 6
	maxCrashWait       = 30 * time.Minute
	// slotCheckTimeout limits a call of Config.MayHoldSlots.
	slotCheckTimeout = time.Second
	reasonCrashed    = "; the handler crashed or closed the connection"
	reasonSlotHeld   = "; that attempt still holds its slot"
)

// crashed reports whether the handler may have crashed: the connection has ended without a complete response, and
// fwatchdog has not reported that the handler survived. There is no such report without fwatchdog, from an older one, or
// once the response has begun.
func (a *Response) crashed() bool {
	interrupted := a.Header.Get(contract.HeaderInterrupted)
	return a.Began && a.Status == http.StatusBadGateway && (a.Reason != "" || interrupted != "" && interrupted != contract.InterruptedConnection)
}

// timedOut reports whether a time limit of fwatchdog or weir has ended the attempt. A handler's own 504 does not count.
func (a *Response) timedOut() bool {
	return a.Status == http.StatusGatewayTimeout && a.Reason != "" || a.Header.Get(contract.HeaderTimeoutExceeded) != ""
}

// slotHeld returns how long an attempt that has timed out keeps its slot at most, or 0. fwatchdog allows ten times the timeout.
func (a *Response) slotHeld() time.Duration {
	held, _ := time.ParseDuration(a.Header.Get(contract.HeaderSlotHeld))
	return held
}

// sharesOOMKills reports whether the crash a, which r does not have yet, is probably one of the OOM kills that each new pod
// has once under a batch, before it gets a fleet.OOMLimit. These kills hit the same good records again, because retries go first.
//
// Kubernetes names the cause of a crash only seconds later, so the evidence is a kill since the call's previous attempt began.
// A crash in a pod that has been killed before counts as usual: a record that is too large even alone causes those.
func sharesOOMKills(r *storage.Record, a *Response, fn *function.Function) bool {
	if fn.Kind == function.KindProcess || fn.Spec.AsyncConcurrency > 0 { // their replicas get no such limit
		return false
	}
	if !a.crashed() || r.Crashes == 0 || a.PodWasOOMKilled {
		return false
	}
	previousStart := r.Ended.Add(-time.Duration(r.AttemptSeconds * float64(time.Second)))
	return !fn.OOMKill.At.Before(previousStart.Truncate(time.Second)) // the time of a kill has whole seconds
}

// countHarm adds to the record what its last attempt has done to the replica. All kills of sharesOOMKills count as one crash.
func countHarm(r *storage.Record, a *Response, sharedKill bool, now time.Time) {
	r.HeldIn, r.HeldUntil = "", time.Time{}
	switch {
	case sharedKill:
		r.Reason += reasonCrashed
	case a.crashed():
		r.Crashes++
		r.Reason += reasonCrashed
	case a.Header.Get(contract.HeaderInterrupted) == contract.InterruptedConnection:
		r.Reason += "; the handler closed the connection"
	case a.slotHeld() > 0:
		r.Hangs++
		r.HeldIn, r.HeldUntil = a.Pod, now.Add(a.slotHeld())
	}
}

// cutByStop reports whether the call has failed because its pod was stopped. A handler that fails by itself before its
// stop signal, or exceeds a timeout, has had its attempt.
func (a *Response) cutByStop() bool {
	return a.StoppingPod != "" && (a.crashed() || a.Began && a.Header.Get(contract.HeaderInterrupted) == contract.RejectDraining)
}

// waitAfterCrashOrHang returns the least wait after the last attempt of rec, which has had the response a.
func waitAfterCrashOrHang(rec *storage.Record, a *Response, rules *function.RetryPolicy, random func() float64) time.Duration {
	// After one timeout, the handler was probably only slow, and awaitHeldSlot is enough. From the second on, the wait
	// grows, so that a call that always hangs blocks a slot for less and less of the time.
	if held := a.slotHeld(); held > 0 && rec.Hangs >= 2 {
		return max(held, min(min(held, retry.MaxAfter)*time.Duration(rec.Hangs), retry.MaxAfter))
	}
	if !a.crashed() || rec.Crashes < 2 || rules.MaxWaitSet {
		return 0
	}
	wait := time.Duration(min(float64(rules.MinWait)*math.Pow(crashBackoffFactor, float64(min(rec.Crashes-1, 32))), float64(maxCrashWait)))
	return wait - retry.Jitter(wait/2, random()) // so that the calls of one crash are not retried together
}

// awaitHeldSlot delays a retry while the last attempt may still run, so that a call that hangs takes no second slot.
func (j *job) awaitHeldSlot(e *fleet.Entry) (_ jobDecision, mustWait bool) {
	left := min(time.Until(j.record().HeldUntil), time.Until(j.expiry())-lastAttemptMargin)
	if left <= 0 || j.q.cfg.MayHoldSlots == nil {
		return jobDecision{}, false
	}
	rec := *j.record()
	ctx, cancel := context.WithTimeout(j.q.runCtx, slotCheckTimeout)
	defer cancel()
	if !slices.ContainsFunc(e.Pods(), func(p *fleet.Pod) bool { return p.Info().UID == rec.HeldIn && j.q.cfg.MayHoldSlots(ctx, p) }) || j.isCancelled() {
		return jobDecision{}, false
	}
	delay := min(left, max(e.Function().Spec.Retry.MinWait, slotCheckTimeout))
	rec.Next, rec.Reason = time.Now().Add(delay), strings.TrimSuffix(rec.Reason, reasonSlotHeld)+reasonSlotHeld
	return jobDecision{action: actionRetryLater, rec: &rec, delay: delay}, true
}
