package gateway

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"runtime/debug"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/fleet"
	"github.com/weir-run/weir/internal/function"
	"github.com/weir-run/weir/internal/http1"
	"github.com/weir-run/weir/internal/proxy"
	"github.com/weir-run/weir/internal/queue"
)

var _ queue.Pods = (*Gateway)(nil)

// Reasons of a queue.Answer in addition to those of errorResponse.
const (
	reasonConnectionLost = "cut"       // a handler may have received the request, but there is no complete response
	reasonCanceled       = "cancelled" // the request's context was canceled
	reasonOther          = "other"     // weir failed; see its log
)

// Deliver implements queue.Pods. It sends an asynchronous call to the function
// like a client's request, but uses only this gateway's own share of the pods.
// At most limit bytes of the response body are returned. If the context of r is
// canceled, the connection to the pod is closed.
//
// If Reason is empty, the result is the handler's response. Otherwise Reason is a
// label of weir_refusals_total or a fwatchdog's reason, and Body explains it. If a
// handler may nevertheless have received the request, Began is true and Status is
// 502, or 504 after a timeout.
//
// placed is called with true when the call has got a slot, before it is sent, and with
// false when it waits for one again, because the pod has rejected it.
func (g *Gateway) Deliver(e *fleet.Entry, r *http.Request, limit int64, placed func(bool)) queue.Answer {
	rec := &responseRecorder{limit: limit, header: http.Header{}}
	inv := g.newInvocation(rec, r, e, r.RequestURI)
	inv.waiter.async, inv.waiter.onPlaced = true, placed
	inv.request.MaxBody = 0 // checked when the call was submitted
	if at := r.Header.Get(headerStartTime); at != "" {
		inv.startTime = at
	}
	complete := g.serveRecovering(inv)
	exceeded := takeDeadline(rec.sent, inv.attemptTime)
	a := queue.Answer{
		Began: true, Status: rec.status, Header: rec.sent, Body: rec.body, Size: rec.size,
		Refused: inv.podWasFull, Took: inv.attemptTime,
		HandBack: inv.errorResponse != nil && inv.errorResponse.reason == reasonShare,
	}
	if complete && inv.errorResponse == nil && !inv.rejectionForwarded {
		return a
	}
	a.Began = inv.maybeHandled
	switch {
	case r.Context().Err() != nil:
		a.Reason = reasonCanceled
	case a.Began:
		a.Reason = reasonConnectionLost
	case inv.rejectionForwarded:
		a.Reason = knownReason(inv.rejectReason)
	case inv.errorResponse != nil:
		a.Reason = inv.errorResponse.reason
	default:
		a.Reason = reasonOther
	}
	switch {
	case a.Reason == reasonCanceled:
		a.Status, a.Header, a.Body, a.Size = statusClientClosed, http.Header{}, nil, 0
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

// serveRecovering serves the request and reports whether the response is
// complete. It recovers from panics, as an http.Server does for requests of clients.
func (g *Gateway) serveRecovering(inv *invocation) (complete bool) {
	defer func() {
		switch p := recover(); p {
		case nil, http.ErrAbortHandler:
		default:
			inv.maybeHandled = true
			g.cfg.Log.Error("panic in an asynchronous call", "function", inv.dispatcher.ref.String(), "call_id", inv.callID,
				"panic", p, "stack", string(debug.Stack()))
		}
	}()
	inv.serve()
	return true
}

// maybeHandled reports whether a handler may have received the request of a failed
// attempt.
func maybeHandled(err *proxy.AttemptError) bool {
	switch err.Stage {
	case proxy.Sent, proxy.Responding:
		return true
	case proxy.ClientFailed:
		return errors.Is(err.Err, context.Canceled)
	}
	return false
}

// responseRecorder is an http.ResponseWriter that records a response, with up to
// limit bytes of the body.
type responseRecorder struct {
	limit  int64
	header http.Header

	status int
	sent   http.Header // as of WriteHeader
	body   []byte
	size   int64 // of the whole body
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
	if free := rec.limit - int64(len(rec.body)); free > 0 {
		rec.body = append(rec.body, p[:min(int64(len(p)), free)]...)
	}
	return len(p), nil
}

// ownShare returns how many asynchronous calls this gateway may have in a pod at
// once. The shares of all gateways add up to the pod's limit.
func (c *criteria) ownShare(p *endpoint) int {
	limit := p.pod.Limit()
	if limit <= 0 {
		limit = c.defaultLimit()
	}
	return c.exactShare(p, limit)
}

// exactShare returns this gateway's share of a pod's limit.
func (c *criteria) exactShare(p *endpoint, limit int) int {
	return fleet.Share(limit, c.rank, c.gateways, p.pod.Info().UID)
}

// defaultLimit returns how many asynchronous calls a pod without a limit gets at
// once: the function's target, if that is a number of requests at once.
func (c *criteria) defaultLimit() int {
	if c.spec.Type == function.RPS || c.spec.Type == function.CPU {
		return function.DefaultTarget
	}
	return max(1, int(math.Ceil(c.spec.TargetFor(0))))
}

// HasShare implements queue.Pods.
func (g *Gateway) HasShare(e *fleet.Entry) bool {
	d := g.dispatcher(e)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endpoints.update(e)
	return d.hasShare(e, time.Now())
}

func (d *dispatcher) hasShare(e *fleet.Entry, now time.Time) bool {
	c := d.criteria(e, now)
	switch {
	case c.gateways == 1:
		return true
	case e.StartedPods() == 0:
		return fleet.Share(1, c.rank, c.gateways, d.name) == 1
	}
	return slices.ContainsFunc(d.endpoints.all, func(p *endpoint) bool {
		return p.pod.State() == fleet.Started && c.ownShare(p) > 0
	})
}

// maxShareWait is how long a queued asynchronous call waits for a slot of this gateway while
// others may have free ones.
const maxShareWait = time.Second

// mustHandBack reports whether another gateway may be able to send the call w earlier.
func (d *dispatcher) mustHandBack(w *waiter, e *fleet.Entry, now time.Time) bool {
	_, gateways := d.g.cfg.Share()
	return w.async && gateways > 1 && e.StartedPods() > 0 &&
		(w.deadline.Add(-d.g.cfg.HoldTime+maxShareWait).Before(now) || !d.hasShare(e, now))
}

// reasonShare is the reason of an asynchronous call that another gateway should send.
const reasonShare = "share"

func shareError(ref function.Ref) *errorResponse {
	return &errorResponse{http.StatusServiceUnavailable, reasonShare,
		fmt.Sprintf("function %s: other instances of weir may have free slots in its pods", ref), retryAfterFull}
}
