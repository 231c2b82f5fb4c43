package api

import (
	"cmp"
	"errors"
	"iter"
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// A public route gets its function from admit, or its functions from functionsOf. Both apply weir/keys and function.Visibility.

// admit makes e the function of a request, or responds and returns false.
func (a *API) admit(w http.ResponseWriter, r *request, e *fleet.Entry) (admitted bool) {
	if e.Function().Spec.Access.IsRestricted() && !a.checkAccess(w, r, e) {
		return false
	}
	r.entry = e
	return true
}

// checkAccess reports whether a request may use a function. If not, it responds.
func (a *API) checkAccess(w http.ResponseWriter, r *request, e *fleet.Entry) (allowed bool) {
	access, caller := &e.Function().Spec.Access, a.callerOf(r.Request)
	if !access.Admits(caller) {
		hasToken := strings.HasPrefix(strings.ToLower(r.Header.Get(headerAuthorization)), "bearer")
		a.gateway.RefuseWithoutKey(w, r.Request, e, !hasToken && !a.auth.isFromOtherPage(r.Request))
		return false
	}
	isHidden := access.HidesFunction(caller)
	if r.isCall {
		isHidden = access.HidesPath(caller, r.rest)
	}
	if isHidden {
		a.gateway.RefusePrivate(w, r.Request, e)
	}
	return !isHidden
}

// functionsOf returns the functions of a scope that a caller may use.
func (a *API) functionsOf(scope Scope, caller function.Caller) iter.Seq[*fleet.Entry] {
	return func(yield func(*fleet.Entry) bool) {
		for e := range a.FunctionsIn(scope) {
			access := &e.Function().Spec.Access
			mayUse := access.Admits(caller) && !access.HidesFunction(caller) && scope.page.allows(e)
			if mayUse && !yield(e) {
				return
			}
		}
	}
}

// callbackCaller checks the callback of a call, so that the client learns of a mistake, and returns the caller to store with the
// call. The queue checks each link of the chain against that. Only weir's own functions need its keys.
func (a *API) callbackCaller(q AsyncQueue, r *request) (function.Caller, error) {
	url := r.Header.Get(contract.HeaderCallbackURL)
	if url == "" {
		return nil, nil
	}
	called := []*function.Access{&r.entry.Function().Spec.Access}
	ref, own := q.CallbackFunction(url)
	if e := a.findFunction(ref); own && e != nil {
		called = append(called, &e.Function().Spec.Access)
	}
	caller := gateway.Identify(r.Request, a.auth.credentialsOf(r.Request), called...)
	switch err := q.CheckCallback(url, caller); {
	case errors.Is(err, queue.ErrCallbackNeedsKey):
		return nil, &gateway.ErrorResponse{Status: http.StatusForbidden, Reason: contract.ErrorNoKey,
			Text: "the callback goes to " + ref.String() + ", so the request also needs a key of that function; a second key fits into X-Api-Key"}
	case errors.Is(err, queue.ErrCallbackIsPrivate):
		return nil, &gateway.ErrorResponse{Status: http.StatusForbidden, Reason: contract.ErrorPrivate, Text: err.Error()}
	case err != nil:
		return nil, &gateway.ErrorResponse{Status: http.StatusBadRequest, Reason: contract.ErrorCallback, Text: contract.HeaderCallbackURL + ": " + err.Error()}
	case own:
		return caller, nil
	case caller.IsStranger():
		return function.Caller{function.CallerIsStranger}, nil
	}
	return nil, nil
}

// mayFollowCallback reports whether a request may learn the ID of the call that a callback has become. Owners list the IDs of
// their calls, so these must not lead to the results of a function with other keys, even if the request omits the owner's key.
func (a *API) mayFollowCallback(q CallManager, r *request, call *storage.Call) bool {
	from, _ := function.ParseRef(call.Function, "") // the queue has written it
	if e := a.cfg.Fleet.Get(from); e == nil || len(e.Function().Spec.Access.OwnerHashes) == 0 {
		return true
	}
	access := &function.Access{NeedsKey: true} // a deleted function may have had keys
	to, _ := q.CallbackFunction(call.Callback.URL)
	if e := a.findFunction(to); e != nil {
		access = &e.Function().Spec.Access
	}
	return access.Admits(a.callerOf(r.Request))
}

// callerOf returns the caller of a request. If it is a stranger, a function that lists one of its keys still knows it.
func (a *API) callerOf(r *http.Request) function.Caller {
	return gateway.Identify(r, a.auth.credentialsOf(r))
}

// TakeCredentials is for gateway.ServicePorts.
func (a *API) TakeCredentials(r *http.Request) function.Caller {
	credentials := a.auth.credentialsOf(r)
	a.auth.removePassword(r)
	return credentials
}

// credentialsOf returns the keys and the password of a request.
func (a *authenticator) credentialsOf(r *http.Request) (c function.Caller) {
	add := func(key string) {
		key = strings.TrimSpace(key)
		if key != "" {
			c = append(c, function.HashKey(key))
		}
	}
	add(r.Header.Get(contract.HeaderAPIKey))
	scheme, token, _ := strings.Cut(r.Header.Get(headerAuthorization), " ")
	switch _, password, isBasic := r.BasicAuth(); {
	case strings.EqualFold(scheme, "Bearer"):
		add(token)
	case !isBasic || a.isFromOtherPage(r):
	case a.validCredentials(r):
		c = append(c, function.CallerWithPassword)
	default:
		add(password)
	}
	return c
}

// isFromOtherPage reports whether a page of another origin has caused a request, other than by a link. A browser adds a password
// that it knows to those too.
func (a *authenticator) isFromOtherPage(r *http.Request) bool {
	dest := r.Header.Get("Sec-Fetch-Dest")
	// If the app's service worker passes a navigation on, its destination is "empty", as for a script's request. The mode tells
	// them apart: browsers do not let a script set "navigate".
	isFromServiceWorker := dest == "empty" && r.Header.Get("Sec-Fetch-Mode") == "navigate"
	isNavigation := dest == "document" || isFromServiceWorker
	if r.Method == http.MethodGet && isNavigation {
		return false
	}
	// A WebSocket has only an Origin, and an Ingress may have replaced the Host.
	for _, host := range []string{r.Host, cmp.Or(r.Header.Get("X-Forwarded-Host"), r.Host)} {
		if a.crossOrigin.Check(&http.Request{Method: http.MethodPost, Host: host, Header: r.Header}) == nil { // it allows every GET
			return false
		}
	}
	return true
}

// KeyStatus describes a function with weir/keys.
type KeyStatus struct {
	// Valid counts the valid hashes, and Refused the requests without one of these keys since this instance has started.
	Valid   int   `json:"valid"`
	Refused int64 `json:"refused"`
	// HasMistake is true if the function's rejected settings have one about weir/keys.
	HasMistake bool   `json:"mistake,omitempty"`
	Warning    string `json:"warning,omitempty"`
}

// keyStatus returns nil for a public function.
func (a *API) keyStatus(fn *function.Function) *KeyStatus {
	access := &fn.Spec.Access
	if !access.NeedsKey {
		return nil
	}
	s := &KeyStatus{Valid: len(access.Hashes), Refused: a.gateway.RefusedWithoutKey(fn.Ref), HasMistake: access.HasMistake}
	if len(fn.ServicePorts) > 0 {
		s.Warning = function.KeysBypassedText
	}
	return s
}
