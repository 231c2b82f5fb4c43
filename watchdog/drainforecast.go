package watchdog

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/stream"
)

// registerDrainMetrics adds the metrics from which weir learns whether it may delete a pod that has requests.
func (w *Watchdog) registerDrainMetrics() {
	gauge := func(name string, labels prometheus.Labels, read func() float64) {
		w.metrics.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: metricHelp(name), ConstLabels: labels}, read))
	}
	risk := func(cause string, applies func() bool) {
		gauge(contract.MetricDrainRisk, prometheus.Labels{"cause": cause}, func() float64 {
			if applies() {
				return 1
			}
			return 0
		})
	}
	// Only exec_timeout limits every request: an event stream may outlast write_timeout.
	longest := w.timeouts.Exec
	gauge(contract.MetricDrainSeconds, nil, func() float64 {
		if longest == 0 {
			return 0
		}
		return w.cfg.HealthcheckInterval.Seconds() + longest.Seconds()
	})
	for _, limit := range []string{contract.DrainLimitShutdownTimeout, contract.DrainLimitGracePeriod} {
		gauge(contract.MetricCallDrainSeconds, prometheus.Labels{"limit": limit}, func() float64 {
			if d, applies := w.callTime(); applies == limit {
				return d.Seconds()
			}
			return 0
		})
	}
	risk(contract.DrainRiskNoExecTimeout, func() bool { return longest == 0 })
	risk(contract.DrainRiskShortShutdownTimeout, func() bool { return w.cfg.ShutdownTimeout < longest })
	risk(contract.DrainRiskStreams, func() bool {
		sendsFiles := w.cfg.Mode == ModeStatic && w.runningCount() > 0 // without regard to exec_timeout
		return sendsFiles || w.chain.Streams.AtLeast(stream.Endless) > 0
	})
	// exec_timeout counts neither waits nor pauses.
	risk(contract.DrainRiskWaiting, func() bool { return w.admission.Stats().AnyWaiting || w.resources.turns.Stats().Paused > 0 })
}
