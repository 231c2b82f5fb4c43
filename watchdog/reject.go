package watchdog

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/limiter"
)

// rejectFor rejects a request that got no slot because of err.
func (w *Watchdog) rejectFor(rw http.ResponseWriter, r *http.Request, err error) {
	unavailable := func(reason, body string) {
		w.reject(rw, r, http.StatusServiceUnavailable, reason, body)
	}
	shortage, short := errors.AsType[resource.Shortage](err)
	switch {
	case errors.Is(err, limiter.ErrFull) && w.cfg.MaxQueue > 0:
		unavailable(contract.RejectQueue, fmt.Sprintf("max_queue reached: %d requests running, %d waiting; retry later or on another pod\n", w.limiter.Running(), w.limiter.Waiting()))
	case errors.Is(err, limiter.ErrFull): // the text is that of OpenFaaS
		w.reject(rw, r, http.StatusTooManyRequests, contract.RejectInflight,
			"Concurrent request limit exceeded. Max concurrent requests: "+strconv.Itoa(w.limiter.Limit())+"\n")
	case short:
		unavailable(string(shortage), err.Error()+"; retry later or on another pod\n")
	case errors.Is(err, errQueueTimeout):
		unavailable(contract.RejectQueue, err.Error()+"; retry later or on another pod\n")
	case errors.Is(err, errShuttingDown):
		unavailable(contract.RejectDraining, err.Error()+"\n")
	case errors.Is(err, errHandlerExited):
		w.reject(rw, r, http.StatusBadGateway, contract.RejectHandler, err.Error()+"\n")
	default: // the client disconnected
		w.fail(w.response(rw), r, err)
	}
}

// reject responds to a request that the handler has not received.
func (w *Watchdog) reject(rw http.ResponseWriter, r *http.Request, status int, reason, body string) {
	if !isProbe(rw) {
		w.metrics.rejected.WithLabelValues(reason).Inc()
	}
	w.askToReconnect(w.response(rw), r)
	h := rw.Header()
	if reason == contract.RejectHandler {
		h["Connection"] = connectionClose
	}
	h["Content-Type"] = textPlain
	h["Retry-After"] = []string{w.retryAfter()}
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

// meanDuration is an exponential moving average over about 16 requests.
// Concurrent calls of observe may lose a sample, which does not matter here.
type meanDuration struct{ seconds atomic.Uint64 }

func (m *meanDuration) observe(d time.Duration) {
	mean := math.Float64frombits(m.seconds.Load())
	if mean == 0 {
		mean = d.Seconds()
	}
	m.seconds.Store(math.Float64bits(mean + (d.Seconds()-mean)/16))
}

// maxRetryAfter is the maximum of Retry-After in seconds. Longer estimates are not
// reliable.
const maxRetryAfter = 5 * 60

// retryAfter estimates when a slot will be free, in whole seconds from 1 to
// maxRetryAfter: the mean duration of a request, or with a queue the time that a
// new request would wait.
func (w *Watchdog) retryAfter() string {
	seconds := math.Float64frombits(w.requestDuration.seconds.Load())
	if limit := w.limiter.Limit(); limit > 0 && w.cfg.MaxQueue > 0 {
		seconds *= float64(w.limiter.Waiting()+1) / float64(limit)
	}
	if seconds <= 1 {
		return "1"
	}
	return strconv.Itoa(int(math.Ceil(min(seconds, maxRetryAfter))))
}
