package gateway

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// ServeHealthCheck responds to a health or readiness check of a function as a whole, from the known
// state of its pods. It does not wake the function. If target is no such check, it returns false.
func ServeHealthCheck(w http.ResponseWriter, r *http.Request, e *fleet.Entry, target string) (handled bool) {
	path := healthCheckPath(target)
	if path != "" {
		writeHealth(w, r, e, path)
	}
	return path != ""
}

func writeHealth(w http.ResponseWriter, r *http.Request, e *fleet.Entry, path string) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", http.MethodGet)
		WriteText(w, http.StatusMethodNotAllowed, "method not allowed; use GET")
		return
	}
	if path == contract.HealthPath {
		WriteText(w, http.StatusOK, "OK")
		return
	}
	if fn := e.Function(); fn.Spec.Stopped {
		WriteError(w, &ErrorResponse{Status: http.StatusServiceUnavailable, Reason: contract.ErrorFunctionStopped, Text: dispatch.StoppedError(fn.Ref).Text})
		return
	}
	started, hasFreeSlot := 0, false
	for _, p := range e.Pods() {
		if p.State() == fleet.PodStarted && p.Status().Condition != fleet.ConditionFailed {
			started++
			hasFreeSlot = hasFreeSlot || p.Status().HasFreeSlot
		}
	}
	switch {
	case hasFreeSlot:
		WriteText(w, http.StatusOK, "OK")
	case started > 0:
		WriteError(w, &ErrorResponse{Status: http.StatusTooManyRequests, Reason: string(dispatch.ReasonNoFreeSlot), Text: "all pods of " + e.Function().String() + " are full; a request would wait"})
	default:
		WriteError(w, &ErrorResponse{Status: http.StatusServiceUnavailable, Reason: string(dispatch.ReasonNotStarted), Text: "no pod of " + e.Function().String() + " is running; a request would start one and wait"})
	}
}

// healthCheckPath returns contract.HealthPath or contract.ReadyPath if fwatchdog would
// decode the path in rest to that, otherwise "".
func healthCheckPath(rest string) string {
	// The second byte rules out nearly all paths.
	if len(rest) < len(contract.ReadyPath) || rest[1] != '_' && rest[1] != '%' {
		return ""
	}
	path, _, _ := strings.Cut(rest, "?")
	path, err := url.PathUnescape(path)
	if err == nil && (path == contract.HealthPath || path == contract.ReadyPath) {
		return path
	}
	return ""
}
