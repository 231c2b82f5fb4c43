package watchdog

import (
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/base/contract"
)

// reject responds to a request that the handler has not received.
func (w *Watchdog) reject(rw http.ResponseWriter, r *http.Request, status int, reason, body string) {
	if w.response(rw).isLoad() {
		w.metrics.rejected.WithLabelValues(reason).Inc()
	}
	w.askToReconnect(w.response(rw), r)
	h := rw.Header()
	if reason == contract.RejectHandler {
		h["Connection"] = connectionClose
	}
	h["Content-Type"] = textPlain
	h["Retry-After"] = []string{strconv.Itoa(w.admission.RetryAfter())}
	h[contract.HeaderReject] = []string{reason}
	if status == http.StatusTooManyRequests {
		h[contract.HeaderInternal] = internalMiddleware
	} else {
		h[contract.HeaderInternal] = internalWatchdog
	}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	rw.WriteHeader(status)
	_, _ = rw.Write([]byte(body))
}
