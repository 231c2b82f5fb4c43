package queue

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// reasonRefused is the reason of a callback that weir does not send.
const reasonRefused = "refused"

// sendCallback sends the callback once, and decides what happens to it.
func (j *job) sendCallback() jobDecision {
	if r, ok := j.loadRecordBeforeRun(); !ok {
		return r
	}
	c := j.q.callbacks
	start := time.Now()
	ctx, cancel := context.WithTimeout(j.q.runCtx, storeTimeout)
	defer cancel()
	rec := *j.record()
	r, err := c.deliver(space.WithPatience(ctx, j.q.fetchCtx, func() {}), j.m, j.receiver, &rec)
	j.took, j.began = time.Since(start), true
	if err != nil {
		c.q.cfg.Log.Warn("callback not queued as a call yet", "call_id", loggedCallID(rec.CallID), "function", j.receiver.Key, "error", err)
		return jobDecision{action: actionRequeue, delay: maxStoreRetryDelay}
	}
	return r
}

// deliver makes one attempt to send a callback. A callback to one of weir's own functions is a write to the store: ctx
// limits only that write, and only that write returns an error.
func (c *callbackSender) deliver(ctx context.Context, m *storage.Message, to *callback.Receiver, rec *storage.Record) (jobDecision, error) {
	c.metrics.inflight.Inc()
	defer c.metrics.inflight.Dec()
	rec.MaxAttempts = c.cfg.Retry.Attempts
	switch {
	case to.Invalid != nil: // it was accepted with other settings, or by another instance
		return failCallback(rec, to.Invalid.Error()), nil
	case storage.CallbackDepthOf(m.Header) > maxCallbackDepth:
		return failCallback(rec, fmt.Sprintf("%d callbacks have led to one another: this chain seems to have no end", storage.CallbackDepthOf(m.Header)-1)), nil
	case to.Own:
		return c.submitCall(ctx, m, to, rec)
	}
	return c.postAndDecide(m, to, rec), nil
}

func (c *callbackSender) postAndDecide(m *storage.Message, to *callback.Receiver, rec *storage.Record) jobDecision {
	status, header, err := c.client.Post(c.q.runCtx, to, m)
	switch {
	case err != nil && c.q.runCtx.Err() != nil: // weir stops, so that this was no attempt
		return jobDecision{action: actionRequeue}
	case errors.Is(err, callback.ErrRefused): // nothing was sent
		return failCallback(rec, callback.ErrorWithoutURL(err))
	}
	a := Response{Began: true, Status: status, Header: header}
	if err != nil {
		a.Reason = callback.ErrorWithoutURL(err)
	}
	c.metrics.tries.WithLabelValues(statusClass(status)).Inc()
	r := decide(rec, a, c.cfg.Retry, decisionInput{time.Now(), c.expiry(m), c.q.random, 0, "the receiver"})
	if r.action == actionRetryLater {
		c.q.cfg.Log.Info("callback will be sent again", "call_id", loggedCallID(rec.CallID), "function", rec.Function,
			"receiver", to.Key, "code", rec.Code, "reason", rec.Reason, "attempts", rec.Attempts, "wait", r.delay)
	}
	return r
}

// failCallback ends a callback that cannot be sent.
func failCallback(r *storage.Record, why string) jobDecision {
	r.State, r.Reason, r.Next, r.Ended = storage.StateFailed, withCause(reasonRefused, storage.TruncateReason(why)), time.Time{}, time.Now()
	return jobDecision{action: actionComplete, rec: r}
}

// submitCall submits a callback to one of weir's own functions as a call.
func (c *callbackSender) submitCall(ctx context.Context, result *storage.Message, to *callback.Receiver, rec *storage.Record) (jobDecision, error) {
	m := to.AsCall(result, time.Now())
	rec.Attempts++
	if err := c.admitCallback(m); err != nil {
		rec.Code = http.StatusForbidden
		if errors.Is(err, ErrCallbackNeedsKey) {
			rec.Code = http.StatusUnauthorized
		}
		return failCallback(rec, err.Error()), nil
	}
	if m.Callback != "" {
		if err := c.client.CheckURL(m.Callback, m.Caller()); err != nil {
			rec.Code = http.StatusBadRequest
			return failCallback(rec, contract.HeaderCallbackURL+" of the response: "+err.Error()), nil
		}
	}
	id, _, err := c.submit(ctx, m, callbackKey(result.ResultOf))
	switch {
	case errors.Is(err, storage.ErrTooLarge):
		rec.Code = http.StatusRequestEntityTooLarge
		return failCallback(rec, err.Error()), nil
	case err != nil:
		return jobDecision{}, err
	}
	rec.State, rec.Code, rec.Reason, rec.Next, rec.Ended = storage.StateSucceeded, http.StatusAccepted, "", time.Time{}, time.Now()
	rec.Became = id.String()
	return jobDecision{action: actionComplete, rec: rec}, nil
}

// countEnded counts and logs a callback whose outcome is stored.
func (c *callbackSender) countEnded(to *callback.Receiver, rec *storage.Record) {
	reason, _, _ := strings.Cut(rec.Reason, ":")
	result := reason
	switch {
	case rec.Became != "":
		result = "called"
	case rec.State == storage.StateSucceeded:
		result = "delivered"
	}
	c.metrics.ends.WithLabelValues(result).Inc()
	c.metrics.seconds.Observe(time.Since(rec.Accepted).Seconds())
	if rec.State != storage.StateSucceeded {
		c.q.cfg.Log.Warn("callback given up", "call_id", loggedCallID(rec.CallID), "function", rec.Function,
			"receiver", to.Key, "code", rec.Code, "reason", rec.Reason, "attempts", rec.Attempts)
	}
}

func statusClass(code int) string {
	if code < 100 || code > 999 {
		return "none"
	}
	return string(rune('0'+code/100)) + "xx"
}
