package gateway

import (
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// mayUseHTTP2 reports whether the request is sent with HTTP/2 if the pod supports that. A
// fwatchdog gets only gRPC calls in this way. HTTP/1.1 is faster, and fwatchdog translates it for
// a handler that needs HTTP/2.
func (inv *invocation) mayUseHTTP2() bool {
	return inv.r.ProtoMajor == 2 && !inv.isAsync() && (!inv.request.Watchdog || grpccall.IsGRPC(inv.r))
}

// statusForMetrics returns the status of a response for log and metrics. fwatchdog rejects a gRPC
// call with the status 200, which counts like its rejection of another request.
func statusForMetrics(status int, h http.Header) int {
	reason := h[contract.HeaderReject]
	switch {
	case status != http.StatusOK || len(reason) == 0:
		return status
	case reason[0] == contract.RejectInflight:
		return http.StatusTooManyRequests
	case reason[0] == contract.RejectHandlerDown:
		return http.StatusBadGateway
	}
	return http.StatusServiceUnavailable
}
