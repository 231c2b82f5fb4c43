package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/httpserver"
	"github.com/weir-run/weir/internal/requestbody"
)

// setAsyncTime tells a fwatchdog how long an asynchronous call may take. In all other cases it
// removes that header, so that no client can lift a pod's limits.
func (inv *invocation) setAsyncTime() {
	h, limit := inv.request.Header, inv.g.cfg.AsyncMaxTime
	switch {
	case inv.waiter.async && limit > 0 && (inv.request.Watchdog || inv.request.MaybeWatchdog):
		h[contract.HeaderAsyncTime] = []string{limit.String()}
	case inv.waiter.async || inv.r.Header[contract.HeaderAsyncTime] != nil:
		h[contract.HeaderAsyncTime] = nil
	}
}

// takeDeadline removes contract.HeaderDeadline from the header of a response. If the attempt
// took so long that this deadline has passed, it returns the description of its limit.
func takeDeadline(h http.Header, took time.Duration) (exceeded string) {
	after, limit, _ := strings.Cut(h.Get(contract.HeaderDeadline), " ")
	h.Del(contract.HeaderDeadline)
	if d, err := time.ParseDuration(after); err != nil || took < d {
		return ""
	}
	return limit
}

// bodyError is the response to a request whose body could not be read.
func bodyError(w http.ResponseWriter, err *requestbody.Error) *errorResponse {
	text := err.Error()
	if exceeded := clientTimeout(w); exceeded != "" {
		text = "request body: " + exceeded
	}
	return &errorResponse{err.Status, "body", http.StatusText(err.Status) + ": " + text, 0}
}

// clientTimeout describes WEIR_CLIENT_TIMEOUT if the client of w has exceeded it, else it returns "".
func clientTimeout(w http.ResponseWriter) string {
	if d := httpserver.Stalled(w); d > 0 {
		return fmt.Sprintf("WEIR_CLIENT_TIMEOUT of %s exceeded", d)
	}
	return ""
}
