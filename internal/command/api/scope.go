package api

import (
	"iter"
	"net/http"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// Scope says which functions exist for a request. A request with an owner's key in place of the password has those that list the key
// in weir/owner-keys. Any other has all, unless a page of another origin has caused it.
//
// A route with forOwners gets its function from resolveFunctionOrWriteError, its lists from FunctionsIn, and its calls from
// withQueue. These three apply the scope, so a handler needs no check of its own.
type Scope struct {
	// owner is the hash of the key.
	owner string
	// isPublicRoute lets the request also name a function that lists the key in weir/keys. Hashes are not secret, so a stranger
	// could otherwise lock a function's callers out by making their key the owner of another function.
	isPublicRoute bool
	// page limits what the public routes list and wake. functionsOf and reaches apply it.
	page pageLimit
}

// IsOwner reports whether the scope is that of an owner's key.
func (s Scope) IsOwner() bool { return s.owner != "" }

// reaches reports whether a request may name a function. e is nil for one that does not exist, which no owner has.
func (s Scope) reaches(e *fleet.Entry) bool {
	switch {
	case !s.page.allows(e):
		return false
	case !s.IsOwner():
		return true
	case e == nil:
		return false
	case s.isPublicRoute:
		return e.Function().Spec.Access.Lists(s.owner)
	}
	return e.Function().Spec.Access.IsOwner(s.owner)
}

// FunctionsIn returns the functions of a scope, in random order.
func (a *API) FunctionsIn(s Scope) iter.Seq[*fleet.Entry] {
	if !s.IsOwner() {
		return a.cfg.Fleet.All()
	}
	return a.cfg.Fleet.OwnedBy(s.owner)
}

// authorize sets the scope of a request for a route, or responds and returns false.
func (a *API) authorize(w http.ResponseWriter, r *request, t *route) (allowed bool) {
	if t.public {
		if t.forOwners {
			r.scope = Scope{owner: a.ownerOf(r.Request), isPublicRoute: true, page: a.pageLimitOf(r.Request)}
		}
		return true
	}
	r.scope, allowed = a.LogIn(w, r.Request)
	if allowed && r.scope.IsOwner() && !t.forOwners {
		gateway.WriteText(w, http.StatusForbidden, "an owner's key is not enough for this request: it needs weir's password")
		return false
	}
	return allowed
}

// LogIn returns the scope of a request with weir's password or an owner's key. Otherwise it responds, and returns false.
func (a *API) LogIn(w http.ResponseWriter, r *http.Request) (_ Scope, allowed bool) {
	isSynced := a.isFleetSynced()
	if owner := a.ownerOf(r); owner != "" {
		return Scope{owner: owner}, a.auth.checkOrigin(w, r)
	}
	// The key's functions may not be known yet. After a 401, commands would give up, and browsers would forget the key.
	if _, key, _ := r.BasicAuth(); !isSynced && strings.HasPrefix(key, function.KeyPrefix) && !a.auth.validCredentials(r) {
		writeNotSyncedError(w)
		return Scope{}, false
	}
	return Scope{}, a.auth.authorize(w, r)
}

// ownerOf returns the hash of a request's password if a function lists it in weir/owner-keys, and otherwise "". The user does not matter.
func (a *API) ownerOf(r *http.Request) (hash string) {
	_, key, given := r.BasicAuth()
	if !given || a.auth.validCredentials(r) {
		return ""
	}
	hash = function.HashKey(strings.TrimSpace(key))
	owns := func(fn *function.Function) bool { return fn.Spec.Access.IsOwner(hash) }
	if !a.cfg.Fleet.IsOwner(hash) && !slices.ContainsFunc(a.stackStatus().Unbuilt, owns) {
		return ""
	}
	return hash
}
