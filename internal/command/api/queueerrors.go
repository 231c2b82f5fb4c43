package api

import (
	"context"
	"errors"
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var errNoDeadLetter = &gateway.ErrorResponse{Status: http.StatusNotFound, Reason: contract.ErrorNoDeadLetter, Text: "no such dead letter: it was sent again or deleted, or the call did not fail; GET /async-call/ID shows the state of a call"}

// queueErrorResponse returns the response for an error of the queue. Clients do not get the
// text of the error, because it may contain host names. If the store is unavailable,
// the response is that for a call that may not have been stored; see lookupErrorResponse.
func (a *API) queueErrorResponse(err error) *gateway.ErrorResponse {
	switch {
	case errors.Is(err, storage.ErrNotFound):
		return &gateway.ErrorResponse{Status: http.StatusNotFound, Reason: "not_found", Text: "no such call; results expire (WEIR_ASYNC_RESULT_TIME)"}
	case errors.Is(err, storage.ErrEnded):
		return &gateway.ErrorResponse{Status: http.StatusConflict, Reason: "ended", Text: "the call has ended; GET shows its result"}
	case errors.Is(err, queue.ErrKeyReused):
		return &gateway.ErrorResponse{Status: http.StatusUnprocessableEntity, Reason: "key_reused",
			Text: "the call was not accepted because its Idempotency-Key belongs to a request with another method, path, body or credentials; give each call its own key"}
	case errors.Is(err, storage.ErrTooLarge):
		return &gateway.ErrorResponse{Status: http.StatusRequestEntityTooLarge, Reason: "body", Text: "the call with its headers is too large for the store of asynchronous calls; with WEIR_NATS_URL, raise max_payload on the NATS servers"}
	case errors.Is(err, storage.ErrFull):
		return storeUnavailableResponse(contract.ErrorQueueFull, "the call was not accepted because the queue is full (WEIR_ASYNC_MAX_CALLS for each function, WEIR_ASYNC_MAX_STORE, or the disk; weir status says which); try again later")
	case errors.Is(err, storage.ErrNewerFormat) && !errors.Is(err, storage.ErrNotOpen):
		return storeUnavailableResponse(contract.ErrorQueueAway, "a newer version of weir has stored the call, and this instance cannot read it; try again when all instances are updated")
	case errors.Is(err, queue.ErrUndecodable):
		return &gateway.ErrorResponse{Status: http.StatusConflict, Reason: "undecodable", Text: "the dead letter cannot be decoded; GET shows it, DELETE deletes it"}
	case errors.Is(err, queue.ErrCallbackNeedsKey):
		return &gateway.ErrorResponse{Status: http.StatusForbidden, Reason: contract.ErrorNoKey,
			Text: "the call's callback goes to a function that does not list this key, so it is still a dead letter; add the key's hash to that function's weir/keys, or retry with weir's password"}
	case errors.Is(err, function.ErrNotFound):
		return &gateway.ErrorResponse{Status: http.StatusNotFound, Reason: "not_found", Text: "the function of the dead letter does not exist; deploy the function or delete the dead letter"}
	case errors.Is(err, storage.ErrNotOpen):
		return storeUnavailableResponse(contract.ErrorQueueAway, "the call was not accepted because the store of asynchronous calls is not open yet (see weir's log); try again later")
	case errors.Is(err, storage.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return storeUnavailableResponse(contract.ErrorQueueAway, "the store of asynchronous calls does not respond and may or may not have the call; try again later, with an Idempotency-Key to avoid duplicates")
	}
	a.cfg.Log.Error("operation on the async queue failed", "error", err)
	return &gateway.ErrorResponse{Status: http.StatusInternalServerError, Reason: "other", Text: "the operation failed; see weir's log"}
}

// lookupErrorResponse is queueErrorResponse for requests about an existing call, which clients can
// safely repeat.
func (a *API) lookupErrorResponse(err error) *gateway.ErrorResponse {
	var text string
	switch {
	case errors.Is(err, queue.ErrTooManyReads):
		text = "other requests that read the store of asynchronous calls are slow, and hold the memory for that; try again later"
	case errors.Is(err, storage.ErrNotOpen):
		text = "the store of asynchronous calls is not open yet (see weir's log); try again later"
	case errors.Is(err, storage.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		text = "the store of asynchronous calls does not respond; try again later"
	default:
		return a.queueErrorResponse(err)
	}
	return storeUnavailableResponse(contract.ErrorQueueAway, text)
}

// storeUnavailableResponse is the response if the store is full or unavailable.
func storeUnavailableResponse(reason, text string) *gateway.ErrorResponse {
	return &gateway.ErrorResponse{Status: http.StatusServiceUnavailable, Reason: reason, Text: text, RetryAfter: storeRetryAfterSeconds}
}
