package gateway

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

// countOutcome counts a request that has ended, for the share of failed requests.
func (inv *invocation) countOutcome(now time.Time) {
	switch {
	case inv.isHealthCheck():
	case inv.standIn && inv.dispatcher.StartStatus().Failure == "": // the browser is still waiting
	case inv.isAsync() && !inv.reachedHandler(): // the queue counts no attempt either
	case inv.unanswered && !inv.isAsync() && inv.maybeHandled:
		inv.dispatcher.CountUnanswered(now, now.Sub(inv.start))
	case inv.unanswered && !inv.isAsync(): // it has waited for a start or a slot
		inv.dispatcher.CountUnanswered(now, 0)
	default:
		inv.dispatcher.CountOutcome(now, inv.hasFailed())
	}
}

// reachedHandler reports whether a handler has responded to the request, or may have received it.
func (inv *invocation) reachedHandler() bool {
	responded := inv.errorResponse == nil && !inv.rejectionForwarded && inv.status != contract.StatusClientClosed
	return responded || inv.maybeHandled
}

// hasFailed reports whether the function or weir has failed to serve the request. A client's mistake is no failure.
func (inv *invocation) hasFailed() bool {
	if inv.status == contract.StatusClientClosed && inv.isAsync() {
		return errors.Is(context.Cause(inv.r.Context()), context.DeadlineExceeded)
	}
	if inv.status == http.StatusOK && grpccall.IsGRPC(inv.r) {
		return isGRPCFailure(inv.w.Header())
	}
	return inv.status >= http.StatusInternalServerError || inv.rejectionForwarded || inv.unanswered
}

// attemptOutcome returns what an attempt says about the health of its pod. A rejection says nothing, and neither does a
// client that leaves before the response. A long-lived connection has counted when it began.
func (inv *invocation) attemptOutcome(result dispatch.AttemptResult, err error) dispatch.Outcome {
	switch {
	case inv.longLived:
	case err != nil && inv.isAsync() && errors.Is(context.Cause(inv.r.Context()), context.DeadlineExceeded):
		return dispatch.OutcomeFailure
	case result == dispatch.ResultConnectionBroken && !inv.waiter.Abandoned:
		return dispatch.OutcomeFailure
	case result == dispatch.ResultHandled && inv.status != 0:
		return outcomeOf(inv.hasFailed())
	}
	return dispatch.OutcomeUnknown
}

func outcomeOf(failed bool) dispatch.Outcome {
	if failed {
		return dispatch.OutcomeFailure
	}
	return dispatch.OutcomeSuccess
}

// isGRPCFailure reports whether a finished response has a gRPC status that corresponds to 5xx.
func isGRPCFailure(h http.Header) bool {
	const name = "Grpc-Status"
	switch cmp.Or(h.Get(http.TrailerPrefix+name), h.Get(name)) {
	case "2", "4", "12", "13", "14", "15": // UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS
		return true
	}
	return false
}
