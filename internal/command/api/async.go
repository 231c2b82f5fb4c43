package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// AsyncQueue is the queue of asynchronous calls. queue.Queue implements it and describes the methods.
type AsyncQueue interface {
	CheckCallback(url string, caller function.Caller) error
	Submit(ctx context.Context, m *storage.Message, key string) (id storage.ID, duplicate bool, err error)
	ReportProgress(token string, readText func() (string, error)) error
	ViewOf(owner string, caller function.Caller) *queue.OwnerView
	CallManager
}

// CallManager reads and changes stored calls. queue.Queue does that for all functions, and queue.OwnerView for those of one owner.
type CallManager interface {
	CallbackFunction(url string) (ref function.Ref, own bool)
	ReserveRead(ctx context.Context, extent queue.Read) (*memory.Reservation, error)
	LookUpCall(ctx context.Context, id storage.ID) (storage.Call, error)
	RequestPreview(ctx context.Context, id storage.ID) (queue.RequestPreview, error)
	Cancel(ctx context.Context, id storage.ID) (storage.Call, error)
	CancelByCallID(ctx context.Context, callID string) (storage.Call, error)
	Calls(ctx context.Context, ref function.Ref, after uint64, n int) (queue.CallPage, error)
	LastResultPosition(ctx context.Context) (uint64, error)
	Results(ctx context.Context, ref function.Ref, callIDPrefix string, after uint64) (queue.ResultPage, error)
	DeadLetters(ctx context.Context, ref function.Ref, after uint64, n int) (queue.DeadLetterPage, error)
	DeadLetter(ctx context.Context, id storage.ID) (queue.DeadLetter, error)
	ResendDeadLetter(ctx context.Context, id storage.ID) (storage.ID, error)
	DeleteDeadLetter(ctx context.Context, id storage.ID) error
	StoreStatus(ctx context.Context) (queue.StoreStatus, error)
	Backlog
}

const (
	// DefaultAsyncMaxBody is the limit of OpenFaaS's queue.
	DefaultAsyncMaxBody = 1 << 20
	// queueOperationTimeout limits one operation of the queue, so that clients learn in
	// time that the store is unavailable.
	queueOperationTimeout = 10 * time.Second
	// maxIdempotencyKey limits a client's Idempotency-Key.
	maxIdempotencyKey = 255
	// storeRetryAfterSeconds is the Retry-After header if the store is full or unavailable,
	// in seconds.
	storeRetryAfterSeconds = 5

	asyncFunctionPath = "/async-function/"
	asyncCallPath     = "/async-call/"

	headerIdempotencyKey = "Idempotency-Key"
	// headerDuplicate is set on the 202 for a call that was stored before.
	headerDuplicate = "X-Weir-Duplicate"
)

const noQueueText = "weir has no queue for asynchronous calls, because neither WEIR_DATA_DIR nor WEIR_NATS_URL is set"

// withQueue returns a handler that calls handle with the calls in the request's scope, and a context with queueOperationTimeout.
func withQueue(handle queueHandler) handlerFunc {
	return func(a *API, w http.ResponseWriter, r *request) {
		ctx, cancel := context.WithTimeout(r.Context(), queueOperationTimeout)
		defer cancel()
		q := a.queueOrWriteError(ctx, w, r)
		if q == nil {
			return
		}
		calls := CallManager(q)
		if r.scope.IsOwner() {
			calls = q.ViewOf(r.scope.owner, a.auth.credentialsOf(r.Request))
		}
		handle(a, ctx, calls, w, r)
	}
}

// queueOrWriteError returns the open queue, or responds and returns nil.
func (a *API) queueOrWriteError(ctx context.Context, w http.ResponseWriter, r *request) AsyncQueue {
	if a.cfg.Async == nil {
		gateway.WriteError(w, &gateway.ErrorResponse{Status: http.StatusServiceUnavailable, Reason: contract.ErrorNoQueue, Text: noQueueText})
		return nil
	}
	q, err := a.cfg.Async(ctx)
	if err != nil {
		a.writeStoreError(w, r, err)
		return nil
	}
	return q
}

// withQueueAndPage is withQueue for the routes that read a page of a list.
func withQueueAndPage(handle queueHandler) handlerFunc {
	return withQueue(withReadMemory(queue.ReadPage, handle))
}

// withQueueAndCallID is withQueue for paths with the ID of a call, which handle reads.
func withQueueAndCallID(handle func(*API, context.Context, CallManager, http.ResponseWriter, *request, storage.ID)) handlerFunc {
	return withQueue(withReadMemory(queue.ReadOne, func(a *API, ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
		id, err := storage.ParseID(r.name)
		if err != nil {
			gateway.WriteText(w, http.StatusNotFound, fmt.Sprintf("no such call: %.64q: %v", r.name, err))
			return
		}
		handle(a, ctx, q, w, r, id)
	}))
}

func (a *API) showCall(ctx context.Context, q CallManager, w http.ResponseWriter, r *request, id storage.ID) {
	call, err := q.LookUpCall(ctx, id)
	// Errors show nothing of a function, and a page that polls needs to read them.
	if err == nil && !a.allowsCORS(r.Request, call.Function) {
		gateway.RemoveCORSHeaders(w.Header())
	}
	if call.Callback != nil && !a.mayFollowCallback(q, r, &call) {
		call.Callback.Call = ""
	}
	a.writeResult(w, call, err)
}

func (a *API) showRequest(ctx context.Context, q CallManager, w http.ResponseWriter, _ *request, id storage.ID) {
	request, err := q.RequestPreview(ctx, id)
	if errors.Is(err, storage.ErrNotFound) {
		gateway.WriteText(w, http.StatusNotFound, "no such request: weir keeps it only until the call ends, or with its dead letter")
		return
	}
	a.writeResult(w, request, err)
}

func (a *API) showStoreStatus(ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	status, err := q.StoreStatus(ctx)
	if err != nil {
		a.writeStoreError(w, r, err)
		return
	}
	writeJSON(w, status)
}

// writeStoreError adds the cause of an outage for a client with the password. It can name servers and files.
func (a *API) writeStoreError(w http.ResponseWriter, r *request, err error) {
	response := a.lookupErrorResponse(err)
	if errors.Is(err, storage.ErrUnavailable) && a.auth.validCredentials(r.Request) {
		response.Text += ". Cause: " + mask.Secrets(strings.Replace(err.Error(), storage.ErrUnavailable.Error()+": ", "", 1))
	}
	gateway.WriteError(w, response)
}

func (a *API) writeResult(w http.ResponseWriter, v any, err error) {
	if err != nil {
		gateway.WriteError(w, a.lookupErrorResponse(err))
		return
	}
	writeJSON(w, v)
}

const (
	defaultPageSize = 100
	// maxPageSize limits a list of dead letters: each has a few hundred bytes of
	// JSON, and the store reads each with its body.
	maxPageSize = 1000
)

// listCalls lists the calls of a function that have not ended.
func (a *API) listCalls(ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	ref, after, n, err := a.parsePage(r)
	switch {
	case err != nil:
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
	case ref == function.Ref{}:
		gateway.WriteText(w, http.StatusBadRequest, errNoFunctionParameter.Error())
	default:
		page, err := q.Calls(ctx, ref, after, n)
		a.writeResult(w, page, err)
	}
}

// listResults lists the calls of a function that have ended. Without after, it only says where the list ends now.
func (a *API) listResults(ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	ref, after, _, err := a.parsePage(r)
	switch query := r.URL.Query(); {
	case err != nil:
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
	case ref == function.Ref{}:
		gateway.WriteText(w, http.StatusBadRequest, "expected the query parameter function=NAME")
	case query.Get("after") == "":
		last, err := q.LastResultPosition(ctx)
		a.writeResult(w, queue.ResultPage{Calls: []storage.Call{}, Next: last}, err)
	default:
		page, err := q.Results(ctx, ref, query.Get("callIdPrefix"), after)
		a.writeResult(w, page, err)
	}
}

// serveDeadLetters lists dead letters, or sends a page of them again.
func (a *API) serveDeadLetters(ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	ref, after, n, err := a.parsePage(r)
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	if r.Method == http.MethodPost {
		result, err := a.resendDeadLetters(ctx, q, ref, after, n)
		a.writeResult(w, result, err)
		return
	}
	page, err := q.DeadLetters(ctx, ref, after, n)
	a.writeResult(w, page, err)
}

// resendResult is the result of sending a page of dead letters again.
type resendResult struct {
	Resent int `json:"resent"`
	// Failed has the reasons why others are still dead letters, by ID.
	Failed map[string]string `json:"failed,omitempty"`
	// Next is the query parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

// resendDeadLetters takes n dead letters, however large they are, because released clients count on full pages.
func (a *API) resendDeadLetters(ctx context.Context, q CallManager, ref function.Ref, after uint64, n int) (resendResult, error) {
	result := resendResult{Failed: map[string]string{}, Next: after}
	var ids []string
	for len(ids) < n {
		page, err := q.DeadLetters(ctx, ref, result.Next, n-len(ids))
		if err != nil {
			return resendResult{}, err
		}
		for _, letter := range page.DeadLetters {
			ids = append(ids, letter.ID)
		}
		result.Next = page.Next
		if page.Next == 0 {
			break
		}
	}
	for _, text := range ids {
		id, err := storage.ParseID(text)
		if err == nil {
			_, err = q.ResendDeadLetter(ctx, id)
		}
		if errors.Is(err, storage.ErrNotFound) { // a callback has gone with its call
			continue
		} else if err != nil {
			result.Failed[text] = a.lookupErrorResponse(err).Text
			continue
		}
		result.Resent++
	}
	return result, nil
}

// parsePage returns the query parameters function, after and limit.
func (a *API) parsePage(r *request) (ref function.Ref, after uint64, n int, err error) {
	query := r.URL.Query()
	if name := query.Get("function"); name != "" {
		ref, err = function.ParseRef(name, a.cfg.Namespace)
		if err != nil {
			return ref, 0, 0, err
		}
	}
	if text := query.Get("after"); text != "" {
		after, err = strconv.ParseUint(text, 10, 64)
		if err != nil {
			return ref, 0, 0, fmt.Errorf("after=%.32q: expected the value of next from the previous page", text)
		}
	}
	n = defaultPageSize
	if text := query.Get("limit"); text != "" {
		n, err = strconv.Atoi(text)
		if err != nil || n < 1 || n > maxPageSize {
			return ref, 0, 0, fmt.Errorf("limit=%.32q: expected 1 to %d", text, maxPageSize)
		}
	}
	return ref, after, n, nil
}

// serveDeadLetter returns a dead letter, sends it again, or deletes it.
func (a *API) serveDeadLetter(ctx context.Context, q CallManager, w http.ResponseWriter, r *request, id storage.ID) {
	var letter queue.DeadLetter
	var resent storage.ID
	var err error
	switch r.Method {
	case http.MethodPost:
		resent, err = q.ResendDeadLetter(ctx, id)
	case http.MethodDelete:
		err = q.DeleteDeadLetter(ctx, id)
	default:
		letter, err = q.DeadLetter(ctx, id)
	}
	switch {
	case errors.Is(err, storage.ErrNotFound):
		gateway.WriteError(w, errNoDeadLetter)
	case err != nil:
		gateway.WriteError(w, a.lookupErrorResponse(err))
	case r.Method == http.MethodPost:
		w.Header().Set("Location", asyncCallPath+resent.String())
		w.WriteHeader(http.StatusAccepted)
	case r.Method == http.MethodDelete:
		w.WriteHeader(http.StatusNoContent)
	default:
		writeJSON(w, letter)
	}
}
