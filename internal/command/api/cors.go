package api

import (
	"fmt"
	"net/http"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// This file decides what pages of other origins may do on the public routes. The asynchronous routes send requests
// to a function and show its responses, so they get CORS headers only if the user has opened that function.

const enableCORSAdvice = "give it the annotation weir/cors=true, or set WEIR_CORS_ORIGINS"

// allowsCORS reports whether the page that sent r may call a function asynchronously and read its results,
// provided that the gateway allows its origin.
func (a *API) allowsCORS(r *http.Request, name string) bool {
	if a.cfg.AsyncCORS {
		return true
	}
	if r.Header["Origin"] == nil {
		return false
	}
	ref, err := function.ParseRef(name, a.cfg.Namespace)
	if err != nil {
		return false
	}
	e := a.findFunctionAfterSync(r, ref)
	return e != nil && e.Function().Spec.CORS
}

// writePreflight answers a preflight for one of weir's own routes. It does not ask the function, which cannot
// know what a header such as X-Callback-Url would make weir do.
func (a *API) writePreflight(w http.ResponseWriter, r *request, t *route) {
	if t.path == asyncFunctionPath && !isSimplePreflight(r.Request) && !a.allowsCORS(r.Request, r.name) {
		gateway.WriteText(w, http.StatusForbidden, fmt.Sprintf("pages of other origins may not call the function %.128q asynchronously: %s", r.name, enableCORSAdvice))
		return
	}
	a.gateway.WritePreflight(w, r.Request)
}

// isSimplePreflight reports whether a preflight asks only for a request that every page may send without one.
func isSimplePreflight(preflight *http.Request) bool {
	switch preflight.Header.Get(gateway.HeaderRequestMethod) {
	case http.MethodGet, http.MethodHead, http.MethodPost:
		return preflight.Header["Access-Control-Request-Headers"] == nil
	}
	return false
}

// setCORSHeaders lets pages read the response of a route if they may. For a call, showCall has the last word.
func (a *API) setCORSHeaders(w http.ResponseWriter, r *request, t *route) {
	if t.handlesCORS() && (t.path != asyncFunctionPath || a.allowsCORS(r.Request, r.name)) {
		a.gateway.SetCORSHeaders(w.Header(), r.Request)
	}
}

// checkCrossOriginCallback keeps a page from reaching a function that is not open through the callback of one that is.
func (a *API) checkCrossOriginCallback(q AsyncQueue, r *request, url string) error {
	asWrite := &http.Request{Method: http.MethodPost, Host: r.Host, Header: r.Header} // Check allows every GET
	if !r.entry.Function().Spec.CORS || a.auth.crossOrigin.Check(asWrite) == nil {
		return nil
	}
	if ref, own := q.CallbackFunction(url); own && !a.allowsCORS(r.Request, ref.String()) {
		return &gateway.ErrorResponse{Status: http.StatusForbidden, Reason: "callback",
			Text: fmt.Sprintf("pages of other origins may not send callbacks to the function %s: %s", ref, enableCORSAdvice)}
	}
	return nil
}
