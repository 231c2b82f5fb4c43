package autoscaler

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// metrics has series only for functions that exist.
type metrics struct {
	target    *prometheus.GaugeVec
	decisions *prometheus.CounterVec
	leading   prometheus.GaugeFunc
}

func newMetrics(a *Autoscaler) *metrics {
	return &metrics{
		target: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "gateway_service_target_load", Help: "Load per replica at which another replica is added: target multiplied by target-proportion.",
		}, []string{"function_name", "scaling_type"}),
		decisions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "weir_scale_decisions_total", Help: "Changes of the number of replicas.",
		}, []string{"function_name", "direction", "reason"}),
		leading: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "weir_leading", Help: "1 if this instance is the leader, which scales the functions.",
		}, func() float64 {
			if a.cfg.Provider.IsLeader() {
				return 1
			}
			return 0
		}),
	}
}

// Metrics returns the autoscaler's metrics for registration.
func (a *Autoscaler) Metrics() []prometheus.Collector {
	return []prometheus.Collector{a.metrics.target, a.metrics.decisions, a.metrics.leading}
}

func (m *metrics) setTarget(ref function.Ref, d policy.Decision) {
	if d.Type != "" && d.Target > 0 {
		m.target.WithLabelValues(ref.String(), string(d.Type)).Set(d.Target)
	}
}

func (m *metrics) countChange(ref function.Ref, d policy.Decision) {
	direction := "up"
	if d.Replicas < d.From {
		direction = "down"
	}
	m.decisions.WithLabelValues(ref.String(), direction, string(d.Reason)).Inc()
}

func (m *metrics) remove(ref function.Ref) {
	labels := prometheus.Labels{"function_name": ref.String()}
	m.target.DeletePartialMatch(labels)
	m.decisions.DeletePartialMatch(labels)
}
