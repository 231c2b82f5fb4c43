package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

var errNoOtherSlot = errors.New("no other replica is free")

// handleFailedAttempt decides whether a request is sent again after a failed attempt, and
// waits for the next endpoint if so. Otherwise it ends the request.
func (inv *invocation) handleFailedAttempt(failed *proxy.AttemptError) (sendAgain bool) {
	if inv.isHealthCheck() && (failed.Stage == proxy.StageNotSent || failed.Stage == proxy.StageRejected || failed.Stage == proxy.StageSent) && inv.dispatcher.AtZero() {
		inv.respondToHealthCheck(dispatch.ErrAtZero)
		return false
	}
	switch failed.Stage {
	case proxy.StageNotSent:
		if failed.IsLocalResourceExhaustion() {
			inv.fail(newError(reasonOutOfResources, "weir has no file descriptors or ports left"))
			return false
		}
		if failed.Final {
			inv.writeError(newError(reasonConnectionLost, "function %s: the replica cannot be reached, and weir no longer has the whole request body; send the request again", inv.dispatcher.Name()))
			return false
		}
		if inv.waiter.Port != 0 {
			if err := awaitPort(inv.r.Context(), &inv.waiter); err != nil {
				inv.fail(err)
				return false
			}
		}
		if err := inv.awaitRetryEndpoint(causeUnreachable); err != nil {
			inv.fail(err)
			return false
		}
		return true
	case proxy.StageRejected:
		if inv.interrupted {
			if !failed.Final && inv.dispatcher.TrySpendRetryBudget() && inv.switchPod() {
				return true
			}
			inv.request.WriteResponse(failed.Response)
			return false
		}
		inv.g.metrics.podRejections.WithLabelValues(inv.dispatcher.Name(), rejectReasonLabel(inv.rejectReason)).Inc()
		if s := failed.Response.Status; s == http.StatusTooManyRequests || s == http.StatusServiceUnavailable {
			inv.podWasFull = true
		}
		if failed.Final || inv.rejectReason == contract.RejectNoCapacity { // the request has already waited in the replica for admission
			inv.forwardRejection(failed)
			return false
		}
		inPod := inv.waiter.AttemptTime()
		err := inv.awaitRetryEndpoint(causeRejected)
		switch {
		case err == nil:
			inv.waiter.AddRejectedAttempt(inv.rejectReason, inPod) // a forwarded rejection reports this wait itself
			return true
		case inv.rejectReason == contract.RejectHandlerDown, inv.hasSubstituteResponse(err):
			// That pod no longer exists, so its response does not help the client.
			// The error says why no other pod accepted the request.
			inv.waiter.AddRejectedAttempt(inv.rejectReason, inPod)
			inv.fail(err)
		default:
			inv.forwardRejection(failed)
		}
		return false
	case proxy.StageSent:
		return inv.retryIfIdempotent(failed)
	case proxy.StageResponding:
		if errors.Is(failed.Err, context.Canceled) {
			inv.status = contract.StatusClientClosed
		} else {
			inv.recordIncompleteResponse(failed)
		}
		if inv.status != contract.StatusClientClosed && grpccall.IsGRPC(inv.r) {
			inv.w.Header().Set(http.TrailerPrefix+contract.HeaderError, reasonConnectionLost)
			text := fmt.Sprintf("function %s: the connection to the replica broke during the response", inv.dispatcher.Name())
			if own, ok := errors.AsType[*ErrorResponse](failed.Err); ok { // weir has cut the stream
				text = own.Text
			}
			grpccall.WriteErrorTrailers(inv.w, incompleteResponseStatus(failed), text)
			return false
		}
		// Half a response must not look complete.
		panic(http.ErrAbortHandler)
	}
	inv.fail(failed)
	return false
}

// The label cause of retries: why the last attempt failed.
const (
	causeUnreachable    = "unreachable"
	causeRejected       = "refused" // by the pod's fwatchdog or of-watchdog
	causeConnectionLost = "cut"
)

// awaitRetryEndpoint waits for another endpoint after a failed attempt.
func (inv *invocation) awaitRetryEndpoint(cause string) error {
	if err := inv.waitForSlot(); err != nil {
		return err
	}
	inv.g.metrics.retries.WithLabelValues(inv.dispatcher.Name(), cause).Inc()
	return nil
}

// forwardRejection sends the client the response of the pod that rejected the last
// attempt.
func (inv *invocation) forwardRejection(failed *proxy.AttemptError) {
	if inv.r.Context().Err() != nil {
		inv.abort()
	}
	inv.rejectionForwarded = true
	inv.request.WriteResponse(failed.Response)
}

// retryIfIdempotent sends a request once more after an attempt that a handler may have received, if
// the request is idempotent, there is another pod, and the function's retry budget allows.
// Otherwise it ends the request and returns false.
func (inv *invocation) retryIfIdempotent(failed *proxy.AttemptError) (sendAgain bool) {
	reason := ""
	switch {
	case inv.isAsync():
		reason = "this counts as one attempt" // the queue retries
	case failed.Final:
		reason = "the request cannot be sent again"
	case !proxy.Idempotent(inv.r.Method):
		reason = "a " + inv.r.Method + " is not retried, because it may have had an effect"
	case inv.retried || failed.Repeated:
		reason = "2 attempts failed" // the request may be the cause
	case !inv.dispatcher.TrySpendRetryBudget():
		reason = "too many requests are being retried already"
	case !inv.switchPod():
		reason = errNoOtherSlot.Error()
	default:
		return true
	}
	e := newError(reasonConnectionLost, "function %s: the connection to the replica broke before the response; %s", inv.dispatcher.Name(), reason)
	e.Status = incompleteResponseStatus(failed)
	inv.writeError(e)
	return false
}

// recordIncompleteResponse replaces the status that the client has received by that of the failure, for the metrics,
// the log and the trace.
func (inv *invocation) recordIncompleteResponse(failed *proxy.AttemptError) {
	inv.broken = fmt.Errorf("the response with status %d broke before its end: %w", inv.status, failed.Err)
	inv.status = incompleteResponseStatus(failed)
	if e := ErrorResponseFor(inv.w, failed); e != nil { // the request body is the cause
		inv.status = e.Status
	}
}

// incompleteResponseStatus is the status for an attempt that got no complete response.
func incompleteResponseStatus(failed *proxy.AttemptError) int {
	if errors.Is(failed.Err, context.DeadlineExceeded) {
		return http.StatusGatewayTimeout
	}
	return http.StatusBadGateway
}

// switchPod waits for a free slot in another pod than the last one, and reports whether it got one.
func (inv *invocation) switchPod() (gotSlot bool) {
	start, waited := time.Now(), inv.waiter.TotalWaitTime()
	var err error
	if !inv.dispatcher.WaitForOtherPod(inv.r.Context(), &inv.waiter) {
		err = errNoOtherSlot
	}
	if inv.waiter.TotalWaitTime() > waited {
		inv.traceWait(start, err)
	}
	if err != nil {
		return false
	}
	inv.retried = true
	inv.g.metrics.retries.WithLabelValues(inv.dispatcher.Name(), causeConnectionLost).Inc()
	return true
}
