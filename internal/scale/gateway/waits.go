package gateway

import (
	"log/slog"
	"net/http"
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
)

// Each wait of a request shows with its length and cause: in a header, in the request's log line and in a histogram.

// waitBuckets reach ten minutes.
var waitBuckets = []float64{.005, .025, .1, .25, .5, 1, 2.5, 5, 10, 20, 30, 60, 120, 300, 600}

// addServerTiming adds the waits to the header of a response, beside the pod's entries.
func (inv *invocation) addServerTiming(h http.Header) {
	for cause, d := range inv.waiter.WaitTimesByCause {
		h[contract.HeaderServerTiming] = append(slices.Clip(h[contract.HeaderServerTiming]), contract.ServerTiming("weir", cause, d))
	}
}

// waitsAttr returns the waits for the log. Without waits the attribute is empty, and is not logged.
func (inv *invocation) waitsAttr() slog.Attr {
	var seconds []slog.Attr
	for cause, d := range inv.waiter.WaitTimesByCause {
		seconds = append(seconds, slog.Float64(cause, float64(d.Microseconds())/1e6))
	}
	return slog.GroupAttrs("wait_seconds", seconds...)
}

func (inv *invocation) observeWaits() {
	if inv.isHealthCheck() {
		return
	}
	for cause, d := range inv.waiter.WaitTimesByCause {
		inv.g.metrics.waits.WithLabelValues(inv.dispatcher.Name(), cause).Observe(d.Seconds())
	}
}
