package api

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// hostName returns a Host in lower case, without its port and final dot.
func hostName(host string) string {
	host, _, _ = strings.CutLast(host, ":")
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// parseHost returns the function that a Host may name: NAME, NAME.NAMESPACE or the
// full name of a Service, NAME.NAMESPACE.svc with or without the cluster's domain. host is a
// result of hostName.
func parseHost(host string) (ref function.Ref, ok bool) {
	name, rest, hasNamespace := strings.Cut(host, ".")
	namespace, domain, hasDomain := strings.Cut(rest, ".")
	ok = name != "" && (!hasNamespace || namespace != "") && (!hasDomain || domain == "svc" || strings.HasPrefix(domain, "svc."))
	return function.Ref{Name: name, Namespace: namespace}, ok
}

// functionRefFromHost returns the function that a Host names, whether it exists or not. ok is
// false for the names of weir itself: they never lead to a function, which could
// otherwise get requests that are meant for weir. A name without a namespace may be
// one that weir does not know to be its own, so ok is also false if a route serves the request.
func (a *API) functionRefFromHost(r *http.Request, target string) (ref function.Ref, ok bool) {
	host := hostName(r.Host)
	ref, ok = parseLocalhost(host)
	if ok {
		ref = a.resolveSubdomain(ref)
		ok = a.localhostRoutesToFunction(ref, r, target)
	} else {
		ref, ok = parseHost(host)
		ok = ok && !a.own[ref] && (ref.Namespace != "" || !hasRoute(r, target))
	}
	if !ok {
		return function.Ref{}, false
	}
	ref.Namespace = cmp.Or(ref.Namespace, a.cfg.Namespace)
	return ref, true
}

// functionByHost returns the function that the Host names, or nil.
func (a *API) functionByHost(r *http.Request, target string) *fleet.Entry {
	ref, ok := a.functionRefFromHost(r, target)
	if !ok {
		return nil
	}
	return a.cfg.Fleet.Get(ref)
}

// handleBeforeFleetSync handles requests that cannot be routed yet: until the fleet is
// synced, any Host in the form of a function's name may turn out to be one. It
// returns false if the request can be routed.
func (a *API) handleBeforeFleetSync(w http.ResponseWriter, r *http.Request, target string) (handled bool) {
	if a.isFleetSynced() {
		return false
	}
	ref, ok := a.functionRefFromHost(r, target)
	if !ok {
		return false
	}
	if _, err := function.ParseRef(ref.String(), ""); err != nil {
		return false
	}
	if path, _, _ := strings.Cut(target, "?"); path == "/healthz" {
		return false
	}
	if a.awaitFleetSync(r) {
		a.ServeHTTP(w, r)
		return true
	}
	writeNotSyncedError(w)
	return true
}

// fleetSyncTimeout limits how long a request waits until the fleet is synced. If it
// takes longer, the provider is probably unavailable.
const fleetSyncTimeout = 10 * time.Second

// awaitFleetSync waits until the fleet is synced, and reports whether it is. After a
// restart, weir may get requests before its readiness is checked again.
func (a *API) awaitFleetSync(r *http.Request) (isSynced bool) {
	if a.isFleetSynced() {
		return true
	}
	limit, timeout := a.gateway.Dispatchers().WaitLimits()
	defer a.waiting.Add(-1)
	if a.waiting.Add(1) > int64(limit) {
		return false
	}
	timer := time.NewTimer(min(timeout, fleetSyncTimeout))
	defer timer.Stop()
	select {
	case <-a.cfg.Fleet.Synced():
	case <-timer.C:
	case <-r.Context().Done():
	case <-a.closed.Done():
	}
	return a.isFleetSynced()
}

// isFleetSynced reports whether all existing functions are known. Before that, an
// unknown name does not mean 404.
func (a *API) isFleetSynced() bool { return a.cfg.Fleet.IsSynced() }

func writeNotSyncedError(w http.ResponseWriter) {
	w.Header().Set("Retry-After", "1")
	gateway.WriteText(w, http.StatusServiceUnavailable, "weir has not read the list of functions yet; try again, and see weir's log if this persists")
}

// withFunction returns a handler that looks up the function in the path for handle. It
// ignores the query, which belongs to the function.
func withFunction(handle handlerFunc) handlerFunc {
	return func(a *API, w http.ResponseWriter, r *request) {
		status := a.resolveFunctionOrWriteError(w, r, a.cfg.Namespace)
		switch status {
		case 0:
			handle(a, w, r)
		case http.StatusNotFound, http.StatusBadRequest:
			a.gateway.CountUnknownFunction(status)
		}
	}
}

// withNamespacedFunction returns a handler that looks up the function in the path for
// handle. The query may contain its namespace.
func withNamespacedFunction(handle handlerFunc) handlerFunc {
	return func(a *API, w http.ResponseWriter, r *request) {
		if a.resolveFunctionOrWriteError(w, r, a.requestNamespace(r, "")) == 0 {
			handle(a, w, r)
		}
	}
}

func (a *API) findFunction(ref function.Ref) *fleet.Entry {
	return a.cfg.Fleet.Find(ref, a.cfg.Namespace)
}

// findFunctionAfterSync is findFunction, but waits for the fleet to be synced if the function is not known yet.
func (a *API) findFunctionAfterSync(r *http.Request, ref function.Ref) *fleet.Entry {
	e := a.findFunction(ref)
	if e == nil && a.awaitFleetSync(r) {
		e = a.findFunction(ref)
	}
	return e
}

// resolveFunctionOrWriteError sets r.entry to the function r.name. namespace applies if the name has
// none. If its scope has no such function, or the request may not use it, it writes an error and returns its
// status, otherwise 0.
func (a *API) resolveFunctionOrWriteError(w http.ResponseWriter, r *request, namespace string) (errorStatus int) {
	ref, err := function.ParseRef(r.name, namespace)
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return http.StatusBadRequest
	}
	e := a.findFunctionAfterSync(r.Request, ref)
	if !r.scope.reaches(e) {
		e = nil
	}
	switch {
	case e != nil && a.admit(w, r, e):
		return 0
	case e != nil:
		return http.StatusUnauthorized
	case !a.isFleetSynced():
		writeNotSyncedError(w)
		return http.StatusServiceUnavailable
	}
	if conflict := a.cfg.Conflict(ref.Namespace); conflict != "" {
		gateway.WriteText(w, http.StatusServiceUnavailable, conflict)
		return http.StatusServiceUnavailable
	}
	gateway.WriteText(w, http.StatusNotFound, a.unknownFunctionText(r, ref))
	return http.StatusNotFound
}

// requestNamespace returns the namespace of the query, of the body, or the default.
func (a *API) requestNamespace(r *request, body string) string {
	return cmp.Or(r.URL.Query().Get("namespace"), body, a.cfg.Namespace)
}

// checkNamespace writes an error and returns false if a namespace is invalid.
func checkNamespace(w http.ResponseWriter, namespace string) (valid bool) {
	if _, err := function.ParseRef("x", namespace); err != nil {
		gateway.WriteText(w, http.StatusBadRequest, fmt.Sprintf("invalid namespace: %.64q", namespace))
		return false
	}
	return true
}
