package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// callIDSearchTimeout limits the search for an X-Call-Id, which reads every queued call once.
const callIDSearchTimeout = 10 * time.Minute

// generatedCallID matches the X-Call-Id of a call whose client has sent none.
var generatedCallID = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// submitOrCancel serves /async-function/. Clients of OpenFaaS and SlimFaas also cancel calls
// there, by DELETE with the ID or X-Call-Id of a call. It is authorized like other
// cancellations, and a function with that name takes precedence.
func (a *API) submitOrCancel(w http.ResponseWriter, r *request) {
	if r.Method != http.MethodDelete || strings.HasPrefix(r.rest, "/") || a.cfg.Async == nil || !a.nameMayBeCallID(r) || a.nameMayBeFunction(r) {
		withFunction((*API).submit)(a, w, r)
	} else if a.authorize(w, r, closedRoute) {
		cancelCall(a, w, r)
	}
}

// nameMayBeCallID reports whether r.name may identify a call. A client's own X-Call-Id can be any word, so without the
// password it counts as the name of a function.
func (a *API) nameMayBeCallID(r *request) bool {
	_, err := storage.ParseID(r.name)
	return err == nil || generatedCallID.MatchString(r.name) || r.name != "" && a.auth.validCredentials(r.Request)
}

// nameMayBeFunction reports whether r.name is the name of a function, or may be one
// because the fleet is not synced.
func (a *API) nameMayBeFunction(r *request) bool {
	ref, err := function.ParseRef(r.name, a.cfg.Namespace)
	return err == nil && (!a.awaitFleetSync(r.Request) || a.findFunction(ref) != nil)
}

// cancelCall cancels the call with the ID r.name, or else all calls with this X-Call-Id.
var cancelCall = withQueue(func(a *API, ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	call, err := storage.Call{}, storage.ErrNotFound
	if id, invalid := storage.ParseID(r.name); invalid == nil {
		call, err = cancelByID(ctx, q, id)
	}
	if callID, _ := url.PathUnescape(r.name); errors.Is(err, storage.ErrNotFound) && contract.ValidCallID(callID) {
		ctx, cancel := context.WithTimeout(r.Context(), callIDSearchTimeout)
		defer cancel()
		call, err = q.CancelByCallID(ctx, callID)
	}
	if errors.Is(err, storage.ErrNotFound) {
		gateway.WriteText(w, http.StatusNotFound, fmt.Sprintf("no such call: %.64q is neither its ID nor its X-Call-Id, or its result has expired (WEIR_ASYNC_RESULT_TIME)", r.name))
		return
	}
	a.writeResult(w, call, err)
})

// cancelByID needs memory to read the call. A search by X-Call-Id reserves none, because only one runs at a time.
func cancelByID(ctx context.Context, q CallManager, id storage.ID) (storage.Call, error) {
	read, err := q.ReserveRead(ctx, queue.ReadOne)
	if err != nil {
		return storage.Call{}, err
	}
	defer read.Release()
	return q.Cancel(ctx, id)
}
