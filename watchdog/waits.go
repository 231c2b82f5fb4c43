package watchdog

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
)

// Each wait of a request shows with its length and cause: in a header, in the request's log line and in a histogram.

// waitBuckets reach ten minutes.
var waitBuckets = []float64{0.005, 0.025, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20, 30, 60, 120, 300, 600}

// registerWaitHistograms adds the histograms of a's waits.
func (m *metrics) registerWaitHistograms(a *admission.Controller) {
	slot := prometheus.NewHistogram(prometheus.HistogramOpts{Name: contract.MetricQueueWait, Help: metricHelp(contract.MetricQueueWait), Buckets: prometheus.DefBuckets})
	all := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: contract.MetricWaitSeconds, Help: metricHelp(contract.MetricWaitSeconds), Buckets: waitBuckets}, []string{"cause"})
	all.WithLabelValues(admission.CauseSlot.String()) // rate() misses what a series has when it first appears
	all.WithLabelValues(admission.CauseMemory.String())
	m.registry.MustRegister(slot, all)
	a.OnSlot = func(d time.Duration) { slot.Observe(d.Seconds()) }
	a.OnWait = func(cause admission.WaitCause, d time.Duration) {
		all.WithLabelValues(cause.String()).Observe(d.Seconds())
	}
}

// appendWaitTimes adds the waits to a line of the text log.
func appendWaitTimes(b []byte, waits *admission.WaitTimes) []byte {
	separator := " - waited "
	for cause, d := range waits.All {
		b = wait.AppendSeconds(append(b, separator...), d, 4)
		b, separator = append(append(append(b, "s ("...), cause.String()...), ')'), ", "
	}
	return b
}

// appendWaitAttrs adds them to a line of the JSON log.
func appendWaitAttrs(attrs []any, waits *admission.WaitTimes) []any {
	var seconds []any
	for cause, d := range waits.All {
		seconds = append(seconds, cause.String(), d.Seconds())
	}
	if seconds == nil {
		return attrs
	}
	return append(attrs, slog.Group("wait_seconds", seconds...))
}
