package gateway

import (
	"context"
	"errors"
	"net/http"
	"runtime/debug"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/tail"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
)

var _ queue.Deliverer = (*Gateway)(nil)

// reasonCanceled is the Reason of a queue.Response if the request's context was canceled.
const reasonCanceled = "cancelled"

// HasAsyncQuota implements queue.Deliverer.
func (g *Gateway) HasAsyncQuota(e *fleet.Entry) bool { return g.dispatch.HasAsyncQuota(e) }

// Deliver implements queue.Deliverer. It sends an asynchronous call to the function
// like a client's request, but uses only this gateway's own share of the pods.
// At most limit bytes of the response body are returned. If the context of r is
// canceled, the connection to the pod is closed.
//
// If Reason is empty, the result is the handler's response. Otherwise Reason is a
// label of weir_refusals_total or a fwatchdog's reason, and Body explains it. If a
// handler may nevertheless have received the request, Began is true and Status is
// 502, or 504 after a timeout.
//
// setHasSlot is called with true when the call has got a slot, before it is sent, and with
// false when it waits for one again, because the pod has rejected it.
func (g *Gateway) Deliver(e *fleet.Entry, r *http.Request, limit int64, setHasSlot func(hasSlot bool)) queue.Response {
	rec := &responseRecorder{ctx: r.Context(), limit: limit, header: http.Header{}, end: tail.Buffer{Size: contract.MaxFailureSize}}
	inv := g.newInvocation(rec, r, e, r.RequestURI)
	inv.waiter.Kind, inv.waiter.OnPlaced = dispatch.KindAsyncCall, setHasSlot
	inv.request.MaxBody = 0        // checked when the call was submitted
	inv.request.SmallWindow = true // the recorder may wait for memory
	if at := r.Header.Get(contract.HeaderStartTime); at != "" {
		inv.startTime = at
	}
	complete := g.serveWithRecover(inv)
	exceeded := consumeDeadlineHeader(rec.sent, inv.attemptTime)
	a := queue.Response{
		Began: true, Status: rec.status, Header: rec.sent, Body: rec.body, Size: rec.size,
		Refused: inv.podWasFull, Took: inv.attemptTime, Failure: consumeFailureHeader(rec.sent),
		Requeue: inv.errorResponse != nil && inv.errorResponse.Reason == string(dispatch.ReasonNoAsyncQuota),
	}
	if pod := inv.waiter.Pod(); pod != nil {
		a.Pod = pod.Info().UID
		a.PodWasOOMKilled = pod.RaisedOOMLimit() > 0
		defer func() { // a is final only then
			if a.Began && a.Status >= http.StatusInternalServerError {
				pod.RecordFailedCall(time.Now())
			}
		}()
		if pod.Info().Stopping {
			a.StoppingPod = pod.Info().Name
		}
	}
	if complete && inv.errorResponse == nil && !inv.rejectionForwarded {
		if rec.lateFailure != nil {
			applyLateFailure(&a, rec)
		}
		return a
	}
	a.Began = inv.maybeHandled
	switch {
	case r.Context().Err() != nil:
		a.Reason = reasonCanceled
	case a.Began:
		a.Reason = reasonConnectionLost
	case inv.rejectionForwarded:
		a.Reason = rejectReasonLabel(inv.rejectReason)
	case inv.errorResponse != nil:
		a.Reason = inv.errorResponse.Reason
	default:
		a.Reason = reasonOther
	}
	switch {
	case a.Reason == reasonCanceled:
		a.Status, a.Header, a.Body, a.Size = contract.StatusClientClosed, http.Header{}, nil, 0
	case a.Began && exceeded != "": // fwatchdog has aborted the response
		a.Status, a.Header, a.Body, a.Size = http.StatusGatewayTimeout, http.Header{}, []byte(exceeded), int64(len(exceeded))
	case !a.Began && (inv.errorResponse != nil || inv.rejectionForwarded):
		// The response says why no handler received the request.
	case inv.errorResponse != nil && (a.Status == http.StatusBadGateway || a.Status == http.StatusGatewayTimeout):
		// The response says why the attempt failed.
	default:
		// The response is incomplete, or is not about the attempt that a handler
		// may have received.
		a.Status, a.Header, a.Body, a.Size = http.StatusBadGateway, http.Header{}, nil, 0
	}
	return a
}

// serveWithRecover serves the request and reports whether the response is
// complete. It recovers from panics, as an http.Server does for requests of clients.
func (g *Gateway) serveWithRecover(inv *invocation) (complete bool) {
	defer func() {
		switch p := recover(); p {
		case nil, http.ErrAbortHandler:
		default:
			inv.maybeHandled = true
			g.cfg.Log.Error("panic in an asynchronous call", "function", inv.dispatcher.Name(), "call_id", inv.callID,
				"panic", p, "stack", string(debug.Stack()))
		}
	}()
	inv.serve()
	return true
}

// mayHaveReachedHandler reports whether a handler may have received the request of a failed
// attempt.
func mayHaveReachedHandler(err *proxy.AttemptError) bool {
	switch err.Stage {
	case proxy.StageSent, proxy.StageResponding:
		return true
	case proxy.StageClientFailed:
		return errors.Is(err.Err, context.Canceled)
	}
	return false
}

// responseRecorder is an http.ResponseWriter that records a response, with up to
// limit bytes of the body.
type responseRecorder struct {
	ctx    context.Context
	limit  int64
	header http.Header

	status      int
	sent        http.Header // as of WriteHeader
	body        []byte
	size        int64 // of the whole body
	end         tail.Buffer
	lateFailure *contract.Failure
}

// Header implements http.ResponseWriter.
func (rec *responseRecorder) Header() http.Header { return rec.header }

// WriteHeader implements http.ResponseWriter. Interim responses, trailers and
// hop-by-hop headers are dropped.
func (rec *responseRecorder) WriteHeader(status int) {
	if status < http.StatusOK || rec.status != 0 {
		return
	}
	rec.status = status
	rec.sent = make(http.Header, len(rec.header))
	for name, values := range rec.header {
		if !http1.HopByHop(name) && len(values) > 0 {
			rec.sent[name] = append([]string(nil), values...)
		}
	}
}

// Write implements http.ResponseWriter.
func (rec *responseRecorder) Write(p []byte) (int, error) {
	rec.WriteHeader(http.StatusOK)
	rec.size += int64(len(p))
	_, _ = rec.end.Write(p)
	kept := p[:min(int64(len(p)), max(0, rec.limit-int64(len(rec.body))))]
	if err := rec.grow(int64(len(rec.body) + len(kept))); err != nil {
		return 0, err
	}
	rec.body = append(rec.body, kept...)
	return len(p), nil
}

// grow makes room for size bytes of the body, as soon as weir has the memory.
func (rec *responseRecorder) grow(size int64) error {
	if size <= int64(cap(rec.body)) {
		return nil
	}
	most := rec.limit
	size = min(most, max(size, int64(cap(rec.body))*5/4))
	if length, ok := http1.ParseLength(rec.sent.Get("Content-Length")); ok && length >= rec.size {
		most = min(most, length)
		size = most
	}
	if err := queue.ReserveResponse(rec.ctx, size, most); err != nil {
		return err
	}
	rec.body = append(make([]byte, 0, size), rec.body...)
	return nil
}
