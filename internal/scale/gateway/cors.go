package gateway

import (
	"net/http"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// Headers of the Fetch standard for requests of pages of other origins (CORS).
const (
	headerOrigin         = "Origin"
	HeaderRequestMethod  = "Access-Control-Request-Method"
	headerRequestHeaders = "Access-Control-Request-Headers"
	headerAllowOrigin    = "Access-Control-Allow-Origin"
	headerAllowMethods   = "Access-Control-Allow-Methods"
	headerAllowHeaders   = "Access-Control-Allow-Headers"
	headerExposeHeaders  = "Access-Control-Expose-Headers"
)

// IsPreflight reports whether a browser asks what a page of another origin may send.
// Such a request must not have an effect.
func IsPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header[headerOrigin] != nil && r.Header[HeaderRequestMethod] != nil
}

// SetCORSHeaders lets a page of an allowed origin read the response. Browsers do not send
// credentials with such requests.
func (g *Gateway) SetCORSHeaders(h http.Header, r *http.Request) {
	origin := r.Header.Get(headerOrigin)
	all := slices.Contains(g.cfg.CORSOrigins, "*")
	if !all {
		h.Add("Vary", headerOrigin)
	}
	switch {
	case origin == "":
		return
	case all:
		origin = "*"
	case !slices.Contains(g.cfg.CORSOrigins, origin):
		return
	}
	h.Set(headerAllowOrigin, origin)
	h.Set(headerExposeHeaders, "*")
}

// AllowsOrigin reports whether Config.CORSOrigins has the origin of the page that has caused a request.
func (g *Gateway) AllowsOrigin(r *http.Request) bool {
	return slices.Contains(g.cfg.CORSOrigins, "*") || slices.Contains(g.cfg.CORSOrigins, r.Header.Get(headerOrigin))
}

// RemoveCORSHeaders takes back what SetCORSHeaders has allowed.
func RemoveCORSHeaders(h http.Header) {
	delete(h, headerAllowOrigin)
	delete(h, headerExposeHeaders)
}

// WritePreflight answers a preflight for a request that is allowed.
func (g *Gateway) WritePreflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	g.SetCORSHeaders(h, r)
	h.Set(headerAllowMethods, r.Header.Get(HeaderRequestMethod))
	if names := r.Header[headerRequestHeaders]; names != nil {
		h.Set(headerAllowHeaders, strings.Join(names, ", "))
	}
	w.WriteHeader(http.StatusNoContent)
}

// setFunctionCORSHeaders is SetCORSHeaders for the response of a function. The function's own
// headers have precedence.
func (g *Gateway) setFunctionCORSHeaders(e *fleet.Entry, h http.Header, r *http.Request) {
	if e.Function().Spec.CORS && h[headerAllowOrigin] == nil {
		g.SetCORSHeaders(h, r)
	}
}
