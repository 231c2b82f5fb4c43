package gateway

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/spelling"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

const (
	// healthCheckBody is a comment in Prometheus' text format, so a scrape succeeds without samples.
	healthCheckBody        = "# OK: weir answers for this function until a pod runs\n"
	healthCheckContentType = "text/plain; version=0.0.4; charset=utf-8"
)

// isHealthCheck reports whether r is a health check or scrape. target is the raw path and query that the function gets.
func isHealthCheck(r *http.Request, target string, fn *function.Function) bool {
	known := contract.FromHealthChecker(r) && exemptsProbes(fn)
	if !known && len(fn.Spec.IgnorePaths) == 0 {
		return false
	}
	path, _, _ := strings.Cut(target, "?")
	return contract.MayBeHealthCheck(r, path) && (known || hasPath(fn.Spec.IgnorePaths, path))
}

// hasPath reports whether paths has a raw path, as it is or decoded.
func hasPath(paths []string, raw string) bool {
	if slices.Contains(paths, raw) {
		return true
	}
	// Decoding allocates. It leaves what is before the first escape as it is.
	before, _, escaped := strings.Cut(raw, "%")
	if !escaped || !slices.ContainsFunc(paths, func(p string) bool { return len(raw) <= 3*len(p) && strings.HasPrefix(p, before) }) {
		return false
	}
	decoded, err := url.PathUnescape(raw)
	return err == nil && slices.Contains(paths, decoded)
}

// exemptsProbes returns fwatchdog's setting exempt_probes, as far as the provider knows the function's variables.
func exemptsProbes(fn *function.Function) bool {
	on, valid := spelling.ParseBool(settings.Lookup(fn.Info.EnvVars, "exempt_probes").Value)
	return on || !valid
}

// setHealthCheckHeader tells a fwatchdog not to count a health check. In all other cases it removes that header, so that
// both programs count the same requests.
func (inv *invocation) setHealthCheckHeader() {
	switch {
	case inv.isHealthCheck() && (inv.request.Watchdog || inv.request.MaybeWatchdog):
		inv.request.Header.Set(contract.HeaderHealthCheck, "1")
	case inv.isHealthCheck() || inv.r.Header[contract.HeaderHealthCheck] != nil:
		inv.request.Header.Set(contract.HeaderHealthCheck, "")
	}
}

// hitStoppingPod reports whether a health check has failed only because the function was just being scaled to zero.
func (inv *invocation) hitStoppingPod(e *ErrorResponse) bool {
	lost := e.Reason == reasonConnectionLost || e.Reason == string(dispatch.ReasonNotStarted) && inv.entry.Function().StartFailure() == ""
	return lost && inv.dispatcher.AwaitScaleToZero(inv.r.Context())
}

// respondToHealthCheck responds in place of a function. state is dispatch.ErrAtZero or dispatch.ErrStarting.
func (inv *invocation) respondToHealthCheck(state error) {
	inv.status, inv.standIn = http.StatusOK, true
	h := inv.w.Header()
	inv.setResponseHeaders(h)
	h.Set("Cache-Control", "no-store")
	h.Set(contract.HeaderHealthCheck, "zero")
	if errors.Is(state, dispatch.ErrStarting) {
		h.Set(contract.HeaderHealthCheck, "starting")
	}
	if inv.r.Method == http.MethodPost {
		grpccall.WriteOK(inv.w, contract.GRPCServingResponse)
		return
	}
	h.Set("Content-Type", healthCheckContentType)
	h.Set("Content-Length", strconv.Itoa(len(healthCheckBody)))
	_, _ = io.WriteString(inv.w, healthCheckBody) // fails only if the client disconnected
}

// healthCheckResult returns the label result of a finished health check.
func (inv *invocation) healthCheckResult() string {
	switch {
	case inv.standIn:
		return "answered"
	case inv.errorResponse != nil, inv.attempts == 0:
		return "failed"
	}
	return "forwarded"
}
