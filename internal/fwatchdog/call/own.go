package call

import (
	"io"
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// The responses of fwatchdog itself.

// Header values that are shared by all responses. They must not be changed.
var (
	textPlain                = []string{"text/plain"}
	connectionClose          = []string{"close"}
	internalWatchdogHeader   = []string{contract.InternalHeaderWatchdog}
	internalMiddlewareHeader = []string{contract.InternalHeaderMiddleware}
)

// RespondAsWatchdog writes a text that is marked as fwatchdog's own response.
func RespondAsWatchdog(w http.ResponseWriter, status int, body string) {
	h := w.Header()
	h["Content-Type"] = textPlain
	h[contract.HeaderInternalResponse] = internalWatchdogHeader
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	h.Del("Content-Encoding")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(body))
}

// reject responds to a request that the handler has not received.
func (c *Call) reject(status int, reason, body string) {
	if c.hasInflightSlot() {
		c.chain.Rejected(reason)
	}
	c.rejected = true
	c.askClientToReconnect()
	h := c.Header()
	if reason == contract.RejectHandlerDown {
		h["Connection"] = connectionClose
	}
	h["Content-Type"] = textPlain
	h["Retry-After"] = []string{strconv.Itoa(c.chain.Admission.RetryAfterSeconds())}
	h[contract.HeaderReject] = []string{reason}
	if status == http.StatusTooManyRequests {
		h[contract.HeaderInternalResponse] = internalMiddlewareHeader
	} else {
		h[contract.HeaderInternalResponse] = internalWatchdogHeader
	}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	c.WriteHeader(status)
	_, _ = c.Write([]byte(body))
}

// asleepProbeBody is a comment in Prometheus' text format, so a scrape succeeds without samples.
const asleepProbeBody = "# OK: fwatchdog answers for this handler while it sleeps\n"

// respondToProbe responds in place of a sleeping handler, as weir does for a function at zero. The probe
// fails if the handler cannot start.
func (c *Call) respondToProbe() {
	c.fromHandler = false
	if c.chain.Failure != nil {
		if err := c.chain.Failure(); err != nil {
			RespondAsWatchdog(c, http.StatusServiceUnavailable, err.Error()+"\n")
			return
		}
	}
	h := c.Header()
	h[contract.HeaderInternalResponse] = internalWatchdogHeader
	h.Set(contract.HeaderHealthCheck, "asleep")
	h.Set("Cache-Control", "no-store")
	if c.Request.Method == http.MethodPost {
		grpccall.WriteOK(c, contract.GRPCServingResponse)
		return
	}
	h.Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(len(asleepProbeBody)))
	_, _ = io.WriteString(c, asleepProbeBody) // fails only if the client disconnected
}
