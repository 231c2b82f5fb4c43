package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// submit stores an asynchronous call and responds with 202. It does not wake the
// function; the delivery does.
func (a *API) submit(w http.ResponseWriter, r *request) {
	if gateway.ServeHealthCheck(w, r.Request, r.entry, r.rest) {
		return
	}
	if a.cfg.Async == nil {
		gateway.WriteError(w, &gateway.ErrorResponse{Status: http.StatusServiceUnavailable, Reason: contract.ErrorNoQueue, Text: noQueueText + "; use /function/" + r.name})
		return
	}
	start := time.Now()
	var key, credentials string
	var caller function.Caller
	var m *storage.Message
	q, err := a.cfg.Async(r.Context())
	if err == nil {
		key, err = a.checkSubmitHeaders(q, r)
	}
	if err == nil {
		caller, err = a.callbackCaller(q, r)
	}
	if key != "" {
		credentials = credentialHeaders(r.Header) // before the password and the owners' keys are removed
	}
	var memory gateway.SubmitMemory
	defer memory.Release()
	if err == nil {
		err = memory.Reserve(w, r.Request, &a.gateway.Dispatchers().DispatcherFor(r.entry).Memory)
	}
	if err == nil {
		a.auth.removePassword(r.Request)
		m, err = a.gateway.ReadAsyncCall(w, r.Request, r.entry, functionPath+r.name, r.rest, a.cfg.AsyncMaxBody)
	}
	if err == nil {
		err = memory.ReserveCopies(r.Context(), int64(len(m.Body)))
	}
	if err != nil {
		a.writeSubmitError(w, r, err)
		return
	}
	m.Accepted = start
	m.Credentials = credentials
	m.SetCaller(caller)

	ctx, cancel := context.WithTimeout(r.Context(), queueOperationTimeout)
	defer cancel()
	endSubmit := a.gateway.TraceSubmit(r.Request, m)
	id, duplicate, err := q.Submit(ctx, m, key)
	endSubmit(err)
	if err != nil {
		a.writeSubmitError(w, r, err)
		return
	}
	h := w.Header()
	h["Location"] = []string{asyncCallPath + id.String()}
	h[contract.HeaderCallID] = []string{cmp.Or(m.CallID, id.CallID())}
	h[contract.HeaderStartTime] = []string{strconv.FormatInt(m.Accepted.UnixNano(), 10)}
	if r.entry.Function().Spec.SlimFaas.IsFunction {
		h[contract.HeaderSlimFaasElementID] = []string{id.CallID()}
	}
	if duplicate {
		h[headerDuplicate] = []string{"true"}
	}
	w.WriteHeader(http.StatusAccepted)
}

// checkSubmitHeaders checks the headers of an asynchronous call, and returns its
// Idempotency-Key.
func (a *API) checkSubmitHeaders(q AsyncQueue, r *request) (key string, err error) {
	bad := func(reason, format string, args ...any) (string, error) {
		return "", &gateway.ErrorResponse{Status: http.StatusBadRequest, Reason: reason, Text: fmt.Sprintf(format, args...)}
	}
	key, ok := singleHeaderValue(r.Request, headerIdempotencyKey)
	if !ok || !isVisibleASCII(key) || len(key) > maxIdempotencyKey {
		return bad("key", "invalid %s: expected one value of 1 to %d visible ASCII characters", headerIdempotencyKey, maxIdempotencyKey)
	}
	callback, ok := singleHeaderValue(r.Request, contract.HeaderCallbackURL)
	switch {
	case !ok:
		return bad(contract.ErrorCallback, "%s: expected one value", contract.HeaderCallbackURL)
	case callback != "":
		if err := a.checkCrossOriginCallback(q, r, callback); err != nil {
			return "", err
		}
	}
	if !http1.ValidHost(r.Host) {
		return bad("host", "the Host has invalid characters")
	}
	if limit := a.cfg.AsyncMaxBody; r.ContentLength > limit {
		return "", asyncBodyError(limit)
	}
	return key, nil
}

// credentialHeaders returns a text that differs if one of the usual headers for keys, passwords and logins does.
func credentialHeaders(h http.Header) string {
	return fmt.Sprintf("%q %q %q", h[headerAuthorization], h[contract.HeaderAPIKey], h["Cookie"])
}

// singleHeaderValue returns the value of a header, or "" without one. ok is false if
// the header has several values.
func singleHeaderValue(r *http.Request, name string) (value string, ok bool) {
	switch values := r.Header[name]; len(values) {
	case 0:
		return "", true
	case 1:
		return values[0], true
	}
	return "", false
}

// isVisibleASCII reports whether text has only visible ASCII characters.
func isVisibleASCII(text string) bool {
	for i := range len(text) {
		if text[i] <= ' ' || text[i] >= 0x7f {
			return false
		}
	}
	return true
}

func asyncBodyError(limit int64) *gateway.ErrorResponse {
	return &gateway.ErrorResponse{Status: http.StatusRequestEntityTooLarge, Reason: "body", Text: fmt.Sprintf("the body of an asynchronous call exceeds %d bytes (WEIR_ASYNC_MAX_BODY)", limit)}
}

// writeSubmitError writes the response for a call that was not stored.
func (a *API) writeSubmitError(w http.ResponseWriter, r *request, err error) {
	response, cause := gateway.ErrorResponseFor(w, err), ""
	switch {
	case errors.Is(err, requestbody.ErrTooLarge):
		response = asyncBodyError(a.cfg.AsyncMaxBody)
	case response != nil:
	case r.Context().Err() != nil:
		panic(http.ErrAbortHandler) // the client disconnected
	default:
		response, cause = a.queueErrorResponse(err), ": "+err.Error()
	}
	logged := *response
	logged.Text += cause
	a.gateway.RecordError(r.entry.Function().Ref, &logged)
	gateway.WriteError(w, response)
}
