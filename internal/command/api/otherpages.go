package api

import (
	"net/http"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// pageLimit says which functions a request may list and wake, because of the web page that has caused it.
type pageLimit int

const (
	allFunctions  pageLimit = iota // no page of another origin, or one that the user has named in WEIR_CORS_ORIGINS
	corsFunctions                  // those with Spec.CORS
	noFunctions                    // WEIR_CORS_ORIGINS lacks the page's origin
)

func (a *API) pageLimitOf(r *http.Request) pageLimit {
	switch {
	case !a.auth.isFromOtherPage(r):
		return allFunctions
	case !a.gateway.AllowsOrigin(r):
		return noFunctions
	case a.cfg.AsyncCORS:
		return allFunctions
	}
	return corsFunctions
}

// allows takes nil for a function that does not exist.
func (l pageLimit) allows(e *fleet.Entry) bool {
	if l == corsFunctions {
		return e != nil && e.Function().Spec.CORS
	}
	return l == allFunctions
}
