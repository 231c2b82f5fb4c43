package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

// ErrorResponse is a response of weir itself, in place of the function's.
type ErrorResponse struct {
	Status int
	// Reason is the code in X-Weir-Error and a metric label, Text the response body.
	Reason, Text string
	// RetryAfter is in seconds; 0 sends no Retry-After.
	RetryAfter int
}

func (e *ErrorResponse) Error() string { return e.Text }

func (e *ErrorResponse) setHeaders(h http.Header) {
	h.Set(contract.HeaderError, e.Reason)
	if e.RetryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(e.RetryAfter))
	}
}

// Retry-After of rejected requests, in seconds: slots become free soon, but a pod takes
// longer to start.
const (
	retryAfterFullSeconds  = 1
	retryAfterStartSeconds = 5
)

// Reasons of errors in addition to those of package dispatch.
const (
	reasonBadBody        = "body"      // the request body is too large, or cannot be read
	reasonOutOfResources = "resources" // weir has no memory, file descriptors or ports left
	reasonPortNotOpen    = "port"      // the pods do not open the port of a Service
	reasonConnectionLost = "cut"       // a handler may have received the request, but there is no complete response
	reasonOther          = "other"     // weir failed; see its log
)

// responsesByReason has the status and Retry-After for each reason. A body that cannot be read has the status of
// its error, and a connection that timed out has 504.
var responsesByReason = map[dispatch.Reason]struct{ status, retryAfter int }{
	dispatch.ReasonShuttingDown:         {http.StatusServiceUnavailable, retryAfterFullSeconds},
	dispatch.ReasonDeleted:              {http.StatusNotFound, 0},
	dispatch.ReasonStopped:              {http.StatusServiceUnavailable, 0},
	dispatch.ReasonTooManyWaiting:       {http.StatusServiceUnavailable, retryAfterFullSeconds},
	dispatch.ReasonBodyBufferFull:       {http.StatusServiceUnavailable, retryAfterFullSeconds},
	dispatch.ReasonNotWoken:             {http.StatusServiceUnavailable, retryAfterStartSeconds},
	dispatch.ReasonNotStarted:           {http.StatusServiceUnavailable, retryAfterStartSeconds},
	dispatch.ReasonDependencyNotStarted: {http.StatusServiceUnavailable, retryAfterStartSeconds},
	dispatch.ReasonNoCapacity:           {http.StatusServiceUnavailable, retryAfterStartSeconds},
	dispatch.ReasonNoFreeSlot:           {http.StatusServiceUnavailable, retryAfterFullSeconds},
	dispatch.ReasonNoAsyncQuota:         {http.StatusServiceUnavailable, retryAfterFullSeconds},
	reasonBadBody:                       {http.StatusRequestEntityTooLarge, 0},
	reasonOutOfResources:                {http.StatusServiceUnavailable, retryAfterStartSeconds},
	reasonPortNotOpen:                   {http.StatusBadGateway, 0},
	reasonConnectionLost:                {http.StatusBadGateway, 0},
	reasonOther:                         {http.StatusBadGateway, 0},
}

func newError(reason dispatch.Reason, format string, args ...any) *ErrorResponse {
	r := responsesByReason[reason]
	return &ErrorResponse{Status: r.status, Reason: string(reason), Text: fmt.Sprintf(format, args...), RetryAfter: r.retryAfter}
}

// ErrorResponseFor returns the response for an error of the gateway, of a dispatcher, or of reading the body of the
// request that w responds to. It returns nil for other errors.
func ErrorResponseFor(w http.ResponseWriter, err error) *ErrorResponse {
	if own, ok := errors.AsType[*ErrorResponse](err); ok {
		return own
	}
	if noSlot, ok := errors.AsType[*dispatch.Error](err); ok {
		return newError(noSlot.Reason, "%s", noSlot.Text)
	}
	body, ok := errors.AsType[*requestbody.Error](err)
	if !ok {
		return nil
	}
	text := body.Error()
	if exceeded := describeClientTimeout(w); exceeded != "" {
		text = "request body: " + exceeded
	}
	e := newError(reasonBadBody, "%s: %s", http.StatusText(body.Status), text)
	e.Status = body.Status
	return e
}

// fail ends the request with the response for an error.
func (inv *invocation) fail(err error) {
	switch e := ErrorResponseFor(inv.w, err); {
	case inv.hasSubstituteResponse(err) && inv.isHealthCheck():
		inv.respondToHealthCheck(err)
	case inv.hasSubstituteResponse(err):
		inv.writeStartingPage()
	case errors.Is(err, requestbody.ErrTooLarge):
		inv.writeError(newError(reasonBadBody, "the request body exceeds %d bytes (WEIR_MAX_BODY)", inv.g.cfg.MaxBody))
	case e != nil:
		inv.writeError(e)
	case errors.Is(err, context.Canceled), inv.r.Context().Err() != nil:
		inv.abort()
	default:
		inv.g.cfg.Log.Error("request failed", "function", inv.dispatcher.Name(), "call_id", inv.callID, "error", err)
		inv.writeError(newError(reasonOther, "function %s: the request failed; see weir's log", inv.dispatcher.Name()))
	}
}

// hasSubstituteResponse reports whether an error leads to the response for a health check or to the starting page.
func (inv *invocation) hasSubstituteResponse(err error) bool {
	if e, ok := errors.AsType[*dispatch.Error](err); ok && inv.waiter.Kind == dispatch.KindBrowserPage {
		return e.Reason == dispatch.ReasonNotWoken || e.Reason == dispatch.ReasonNotStarted || e.Reason == dispatch.ReasonDependencyNotStarted
	}
	return errors.Is(err, dispatch.ErrAtZero) || errors.Is(err, dispatch.ErrStarting)
}

// abort ends a request whose client disconnected. It panics, so that the server closes
// the connection. If the client has closed only its sending side, which looks the same,
// it would otherwise get an empty 200.
func (inv *invocation) abort() {
	inv.status, inv.unanswered = contract.StatusClientClosed, inv.attempts > 0 || inv.waited > 0
	panic(http.ErrAbortHandler)
}

func (inv *invocation) writeError(e *ErrorResponse) {
	switch {
	case inv.waiter.Kind == dispatch.KindAsyncCall:
		inv.g.recordDeliveryError(inv.dispatcher.Ref(), e)
	case !inv.isHealthCheck():
		inv.g.RecordError(inv.dispatcher.Ref(), e)
	case inv.hitStoppingPod(e):
		inv.respondToHealthCheck(dispatch.ErrAtZero)
		return
	}
	inv.status, inv.errorResponse = e.Status, e
	h := inv.w.Header()
	inv.setResponseHeaders(h)
	e.setHeaders(h)
	if grpccall.IsGRPC(inv.r) {
		grpccall.WriteTrailersOnly(inv.w, inv.r, e.Status, e.Text)
		return
	}
	if inv.showsPausedPage(e) {
		inv.writePage(waitingPage{Title: inv.dispatcher.Ref().Name + " is paused", Why: "Its owner has stopped it, or something that it needs.", Reload: retryAfterStartSeconds})
		return
	}
	http.Error(inv.w, e.Text, e.Status)
}

// WriteError writes an error with a code of its own.
func WriteError(w http.ResponseWriter, e *ErrorResponse) {
	e.setHeaders(w.Header())
	WriteText(w, e.Status, e.Text)
}

// WriteText writes a response of one line. An error gets the code of its status.
func WriteText(w http.ResponseWriter, status int, text string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	SetErrorCode(h, status)
	w.WriteHeader(status)
	_, _ = w.Write([]byte(text + "\n")) // fails only if the client disconnected
}
