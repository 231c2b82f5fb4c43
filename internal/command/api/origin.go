package api

import (
	"net/http"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// FunctionHandler returns the handler of a port that belongs to one function. That port has none of weir's routes, and
// its Host selects no other function.
func (a *API) FunctionHandler(ref function.Ref) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if target, ok := gateway.RequestTarget(w, r); ok {
			a.serveAtRoot(w, r, ref, target)
		}
	})
}

// serveAtRoot calls a function with the whole path and query of a request.
func (a *API) serveAtRoot(w http.ResponseWriter, r *http.Request, ref function.Ref, target string) {
	req := &request{Request: r, rest: target, isCall: true}
	switch e := a.findFunctionAfterSync(r, ref); {
	case e == nil && !a.isFleetSynced():
		writeNotSyncedError(w)
	case e == nil:
		gateway.WriteText(w, http.StatusNotFound, a.unknownFunctionText(req, ref))
	case a.admit(w, req, e):
		a.invoke(w, req)
	}
}
