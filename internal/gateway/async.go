package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/function"
	"github.com/weir-run/weir/internal/http1"
	"github.com/weir-run/weir/internal/queue"
	"github.com/weir-run/weir/internal/requestbody"
)

// Async is the queue of asynchronous calls. queue.Queue implements it and describes the methods.
type Async interface {
	CheckCallback(url string) error
	Submit(ctx context.Context, m *queue.Message, key string) (id queue.ID, duplicate bool, err error)
	Call(ctx context.Context, id queue.ID) (queue.Call, error)
	Cancel(ctx context.Context, id queue.ID) (queue.Call, error)
	CancelByCallID(ctx context.Context, callID string) (queue.Call, error)
	Calls(ctx context.Context, ref function.Ref, after uint64, n int) (queue.CallPage, error)
	DeadLetters(ctx context.Context, ref function.Ref, after uint64, n int) ([]queue.DeadLetter, error)
	DeadLetter(ctx context.Context, id queue.ID) (queue.DeadLetter, error)
	Resend(ctx context.Context, id queue.ID) (queue.ID, error)
	Drop(ctx context.Context, id queue.ID) error
}

const (
	// DefaultAsyncMaxBody is the limit of OpenFaaS's queue.
	DefaultAsyncMaxBody = 1 << 20
	// queueTimeout limits one operation of the queue, so that clients learn in
	// time that the store is unavailable.
	queueTimeout = 10 * time.Second
	// bodyTimeout limits reading the body of an asynchronous call.
	bodyTimeout = time.Minute
	// maxIdempotencyKey limits a client's Idempotency-Key.
	maxIdempotencyKey = 255
	// retryAfterStore is the Retry-After header if the store is full or unavailable,
	// in seconds.
	retryAfterStore = 5

	asyncCallPath = "/async-call/"

	headerIdempotencyKey = "Idempotency-Key"
	headerCallbackURL    = "X-Callback-Url"
	// headerDuplicate is set on the 202 for a call that was stored before.
	headerDuplicate = "X-Weir-Duplicate"
)

const noQueueText = "weir has no queue for asynchronous calls, because neither WEIR_DATA_DIR nor WEIR_NATS_URL is set"

// submit stores an asynchronous call and responds with 202. It does not wake the
// function; the delivery does.
func (a *api) submit(w http.ResponseWriter, r *request) {
	path := withSlash(r.rest)
	if check := healthCheckPath(path); check != "" {
		serveHealthCheck(w, r, check)
		return
	}
	if a.g.cfg.Async == nil {
		writeText(w, http.StatusServiceUnavailable, noQueueText+"; use /function/"+r.name)
		return
	}
	a.auth.removePassword(r.Request)
	start := time.Now()
	var key string
	var m *queue.Message
	q, err := a.g.cfg.Async(r.Context())
	if err == nil {
		key, err = a.g.checkSubmitHeaders(q, r.Request)
	}
	if err == nil {
		m, err = a.g.readMessage(w, r, path, start)
	}
	if err != nil {
		a.writeSubmitError(w, r, err)
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), queueTimeout)
	defer cancel()
	endSubmit := a.g.traceSubmit(r, m.Header)
	id, duplicate, err := q.Submit(ctx, m, key)
	endSubmit(err)
	if err != nil {
		a.writeSubmitError(w, r, err)
		return
	}
	h := w.Header()
	h["Location"] = []string{asyncCallPath + id.String()}
	h[contract.HeaderCallID] = []string{cmp.Or(m.CallID, id.CallID())}
	h[headerStartTime] = []string{strconv.FormatInt(m.Accepted.UnixNano(), 10)}
	if duplicate {
		h[headerDuplicate] = []string{"true"}
	}
	w.WriteHeader(http.StatusAccepted)
}

// checkSubmitHeaders checks the headers of an asynchronous call, and returns its
// Idempotency-Key.
func (g *Gateway) checkSubmitHeaders(q Async, r *http.Request) (key string, err error) {
	bad := func(reason, format string, args ...any) (string, error) {
		return "", &errorResponse{http.StatusBadRequest, reason, fmt.Sprintf(format, args...), 0}
	}
	key, ok := singleValue(r, headerIdempotencyKey)
	if !ok || !visibleASCII(key) || len(key) > maxIdempotencyKey {
		return bad("key", "invalid %s: expected one value of 1 to %d visible ASCII characters", headerIdempotencyKey, maxIdempotencyKey)
	}
	callback, ok := singleValue(r, headerCallbackURL)
	switch {
	case !ok:
		return bad("callback", "%s: expected one value", headerCallbackURL)
	case callback != "":
		if err := q.CheckCallback(callback); err != nil {
			return bad("callback", "%s: %v", headerCallbackURL, err)
		}
	}
	if !http1.ValidHost(r.Host) {
		return bad("host", "the Host has invalid characters")
	}
	if limit := g.cfg.AsyncMaxBody; r.ContentLength > limit {
		return "", asyncBodyError(limit)
	}
	return key, nil
}

// singleValue returns the value of a header, or "" without one. ok is false if
// the header has several values.
func singleValue(r *http.Request, name string) (value string, ok bool) {
	switch values := r.Header[name]; len(values) {
	case 0:
		return "", true
	case 1:
		return values[0], true
	}
	return "", false
}

// visibleASCII reports whether text has only visible ASCII characters.
func visibleASCII(text string) bool {
	for i := range len(text) {
		if text[i] <= ' ' || text[i] >= 0x7f {
			return false
		}
	}
	return true
}

func asyncBodyError(limit int64) *errorResponse {
	return &errorResponse{http.StatusRequestEntityTooLarge, "body",
		fmt.Sprintf("the body of an asynchronous call exceeds %d bytes (WEIR_ASYNC_MAX_BODY)", limit), 0}
}

// readMessage reads the body and returns the call as it is stored.
func (g *Gateway) readMessage(w http.ResponseWriter, r *request, path string, accepted time.Time) (*queue.Message, error) {
	body, err := g.readBody(w, r)
	if err != nil {
		return nil, err
	}
	callback, _ := singleValue(r.Request, headerCallbackURL)
	return &queue.Message{
		Function: r.entry.Function().Ref, Method: r.Method, Path: path, Host: r.Host,
		Header: storedHeader(r.Request), Body: body, CallID: clientCallID(r.Request), Callback: callback, Accepted: accepted,
	}, nil
}

// readBody reads a body whose Content-Length, if any, does not exceed the limit.
func (g *Gateway) readBody(w http.ResponseWriter, r *request) ([]byte, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, nil
	}
	size := int(g.cfg.AsyncMaxBody)
	if r.ContentLength >= 0 {
		size = int(r.ContentLength)
	}
	d := g.dispatcher(r.entry)
	if err := d.reserveBuffer(size); err != nil {
		return nil, err
	}
	defer func() { _ = d.reserveBuffer(-size) }()
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout))
	body, err := requestbody.ReadAll(r.Request, g.cfg.AsyncMaxBody)
	if err != nil {
		return nil, err
	}
	_ = control.SetReadDeadline(time.Time{})
	return body, nil
}

// storedHeader returns the request's header without hop-by-hop headers, and with
// the X-Forwarded headers that weir adds. The function does not get the callback URL,
// because functions log headers, and the URL may contain a secret.
func storedHeader(r *http.Request) http.Header {
	stored := make(http.Header, len(r.Header)+2)
	connection := r.Header["Connection"]
	for name, values := range r.Header {
		if !http1.HopByHop(name) && name != "Expect" && !http1.HasToken(connection, name) && name != headerCallbackURL {
			stored[name] = values
		}
	}
	stored[headerForwardedFor] = []string{forwardedFor(r)}
	if r.Host != "" && stored[headerForwardedHost] == nil {
		stored[headerForwardedHost] = []string{r.Host}
	}
	return stored
}

// writeSubmitError writes the response for a call that was not stored.
func (a *api) writeSubmitError(w http.ResponseWriter, r *request, err error) {
	var response, logged *errorResponse
	var body *requestbody.Error
	switch {
	case errors.As(err, &response):
	case errors.Is(err, requestbody.ErrTooLarge):
		response = asyncBodyError(a.g.cfg.AsyncMaxBody)
	case errors.As(err, &body):
		response = bodyError(w, body)
	case r.Context().Err() != nil:
		panic(http.ErrAbortHandler) // the client disconnected
	default:
		response = a.queueError(err)
		logged = &errorResponse{response.status, response.reason, response.text + ": " + err.Error(), 0}
	}
	a.g.dispatcher(r.entry).recordSubmitError(cmp.Or(logged, response))
	a.writeError(w, response)
}

func (a *api) writeError(w http.ResponseWriter, e *errorResponse) {
	if e.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(e.retryAfter))
	}
	writeText(w, e.status, e.text)
}

// recordSubmitError counts an asynchronous call that was not stored. It logs the
// error unless the request itself is the cause.
func (d *dispatcher) recordSubmitError(e *errorResponse) {
	d.count(d.g.metrics.errors, e.reason)
	if e.status == http.StatusServiceUnavailable {
		d.logError(e)
	}
}

// withQueue returns a handler that calls handle with the open queue and a context with queueTimeout.
func withQueue(handle func(*api, context.Context, Async, http.ResponseWriter, *request)) handlerFunc {
	return func(a *api, w http.ResponseWriter, r *request) {
		if a.g.cfg.Async == nil {
			writeText(w, http.StatusServiceUnavailable, noQueueText)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), queueTimeout)
		defer cancel()
		q, err := a.g.cfg.Async(ctx)
		if err != nil {
			a.writeError(w, a.lookupError(err))
			return
		}
		handle(a, ctx, q, w, r)
	}
}

// withCall is withQueue for paths with the ID of a call.
func withCall(handle func(*api, context.Context, Async, http.ResponseWriter, *request, queue.ID)) handlerFunc {
	return withQueue(func(a *api, ctx context.Context, q Async, w http.ResponseWriter, r *request) {
		id, err := queue.ParseID(r.name)
		if err != nil {
			writeText(w, http.StatusNotFound, fmt.Sprintf("no such call: %.64q: %v", r.name, err))
			return
		}
		handle(a, ctx, q, w, r, id)
	})
}

func (a *api) showCall(ctx context.Context, q Async, w http.ResponseWriter, _ *request, id queue.ID) {
	call, err := q.Call(ctx, id)
	a.writeResult(w, call, err)
}

func (a *api) writeResult(w http.ResponseWriter, v any, err error) {
	if err != nil {
		a.writeError(w, a.lookupError(err))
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
func (a *api) listCalls(ctx context.Context, q Async, w http.ResponseWriter, r *request) {
	ref, after, n, err := a.g.parsePage(r)
	switch {
	case err != nil:
		writeText(w, http.StatusBadRequest, err.Error())
	case ref == function.Ref{}:
		writeText(w, http.StatusBadRequest, "expected the query parameter function=NAME")
	default:
		page, err := q.Calls(ctx, ref, after, n)
		a.writeResult(w, page, err)
	}
}

// deadLetterList is one page of dead letters.
type deadLetterList struct {
	DeadLetters []queue.DeadLetter `json:"deadLetters"`
	// Next is the query parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

// serveDeadLetters lists dead letters, or sends a page of them again.
func (a *api) serveDeadLetters(ctx context.Context, q Async, w http.ResponseWriter, r *request) {
	ref, after, n, err := a.g.parsePage(r)
	if err != nil {
		writeText(w, http.StatusBadRequest, err.Error())
		return
	}
	letters, err := q.DeadLetters(ctx, ref, after, n)
	if r.Method == http.MethodPost && err == nil {
		writeJSON(w, a.resend(ctx, q, letters, n))
		return
	}
	list := deadLetterList{DeadLetters: letters}
	if len(letters) == n {
		list.Next = letters[n-1].Number
	}
	if letters == nil {
		list.DeadLetters = []queue.DeadLetter{}
	}
	a.writeResult(w, list, err)
}

// resentPage is the result of sending a page of dead letters again.
type resentPage struct {
	Resent int `json:"resent"`
	// Failed has the reasons why others are still dead letters, by ID.
	Failed map[string]string `json:"failed,omitempty"`
	// Next is the query parameter after of the next page, 0 on the last one.
	Next uint64 `json:"next,omitempty"`
}

func (a *api) resend(ctx context.Context, q Async, letters []queue.DeadLetter, n int) resentPage {
	page := resentPage{Failed: map[string]string{}}
	for _, letter := range letters {
		id, err := queue.ParseID(letter.ID)
		if err == nil {
			_, err = q.Resend(ctx, id)
		}
		if err != nil {
			page.Failed[letter.ID] = a.lookupError(err).text
			continue
		}
		page.Resent++
	}
	if len(letters) == n {
		page.Next = letters[n-1].Number
	}
	return page
}

// parsePage returns the query parameters function, after and limit.
func (g *Gateway) parsePage(r *request) (ref function.Ref, after uint64, n int, err error) {
	query := r.URL.Query()
	if name := query.Get("function"); name != "" {
		if ref, err = function.ParseRef(name, g.cfg.Namespace); err != nil {
			return ref, 0, 0, err
		}
	}
	if text := query.Get("after"); text != "" {
		if after, err = strconv.ParseUint(text, 10, 64); err != nil {
			return ref, 0, 0, fmt.Errorf("after=%.32q: expected the value of next from the previous page", text)
		}
	}
	n = defaultPageSize
	if text := query.Get("limit"); text != "" {
		if n, err = strconv.Atoi(text); err != nil || n < 1 || n > maxPageSize {
			return ref, 0, 0, fmt.Errorf("limit=%.32q: expected 1 to %d", text, maxPageSize)
		}
	}
	return ref, after, n, nil
}

// serveDeadLetter returns a dead letter, sends it again, or deletes it.
func (a *api) serveDeadLetter(ctx context.Context, q Async, w http.ResponseWriter, r *request, id queue.ID) {
	var letter queue.DeadLetter
	var resent queue.ID
	var err error
	switch r.Method {
	case http.MethodPost:
		resent, err = q.Resend(ctx, id)
	case http.MethodDelete:
		err = q.Drop(ctx, id)
	default:
		letter, err = q.DeadLetter(ctx, id)
	}
	switch {
	case errors.Is(err, queue.ErrNotFound):
		a.writeError(w, errNoDeadLetter)
	case err != nil:
		a.writeError(w, a.lookupError(err))
	case r.Method == http.MethodPost:
		w.Header().Set("Location", asyncCallPath+resent.String())
		w.WriteHeader(http.StatusAccepted)
	case r.Method == http.MethodDelete:
		w.WriteHeader(http.StatusNoContent)
	default:
		writeJSON(w, letter)
	}
}

var errNoDeadLetter = &errorResponse{http.StatusNotFound, "not_found", "no such dead letter: it was sent again or deleted, or the call did not fail; GET /async-call/ID shows the state of a call", 0}

// queueError returns the response for an error of the queue. Clients do not get the
// text of the error, because it may contain host names. If the store is unavailable,
// the response is that for a call that may not have been stored; see lookupError.
func (a *api) queueError(err error) *errorResponse {
	switch {
	case errors.Is(err, queue.ErrNotFound):
		return &errorResponse{http.StatusNotFound, "not_found", "no such call; results expire (WEIR_ASYNC_RESULT_TIME)", 0}
	case errors.Is(err, queue.ErrEnded):
		return &errorResponse{http.StatusConflict, "ended", "the call has ended; GET shows its result", 0}
	case errors.Is(err, queue.ErrTooLarge):
		return &errorResponse{http.StatusRequestEntityTooLarge, "body", "the call with its headers is too large for the store of asynchronous calls", 0}
	case errors.Is(err, queue.ErrFull):
		return &errorResponse{http.StatusServiceUnavailable, "queue_full", "the call was not accepted because the queue is full (WEIR_ASYNC_MAX_CALLS for each function, WEIR_ASYNC_MAX_STORE, or the disk); try again later", retryAfterStore}
	case errors.Is(err, queue.ErrNewer) && !errors.Is(err, queue.ErrNotOpen):
		return &errorResponse{http.StatusServiceUnavailable, "queue_away", "a newer version of weir has stored the call, and this instance cannot read it; try again when all instances are updated", retryAfterStore}
	case errors.Is(err, queue.ErrUndecodable):
		return &errorResponse{http.StatusConflict, "undecodable", "the dead letter cannot be decoded; GET shows it, DELETE deletes it", 0}
	case errors.Is(err, function.ErrNotFound):
		return &errorResponse{http.StatusNotFound, "not_found", "the function of the dead letter does not exist; deploy the function or delete the dead letter", 0}
	case errors.Is(err, queue.ErrNotOpen):
		return &errorResponse{http.StatusServiceUnavailable, "queue_away", "the call was not accepted because the store of asynchronous calls is not open yet (see weir's log); try again later", retryAfterStore}
	case errors.Is(err, queue.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return &errorResponse{http.StatusServiceUnavailable, "queue_away", "the store of asynchronous calls does not respond and may or may not have the call; try again later, with an Idempotency-Key to avoid duplicates", retryAfterStore}
	}
	a.g.cfg.Log.Error("operation on the async queue failed", "error", err)
	return &errorResponse{http.StatusInternalServerError, "other", "the operation failed; see weir's log", 0}
}

// lookupError is queueError for requests about an existing call, which clients can
// safely repeat.
func (a *api) lookupError(err error) *errorResponse {
	var text string
	switch {
	case errors.Is(err, queue.ErrNotOpen):
		text = "the store of asynchronous calls is not open yet (see weir's log); try again later"
	case errors.Is(err, queue.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		text = "the store of asynchronous calls does not respond; try again later"
	default:
		return a.queueError(err)
	}
	return &errorResponse{http.StatusServiceUnavailable, "queue_away", text, retryAfterStore}
}
