package report

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// metrics has series only for functions that exist, and only on the leader.
type metrics struct {
	decisions *prometheus.CounterVec
	leading   prometheus.GaugeFunc
}

func newMetrics(provider Provider) *metrics {
	return &metrics{
		decisions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "weir_scale_decisions_total", Help: "Changes of the number of replicas.",
		}, []string{"function_name", "direction", "reason"}),
		leading: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "weir_leading", Help: "1 if this instance is the leader, which scales the functions.",
		}, func() float64 {
			if provider.IsLeader() {
				return 1
			}
			return 0
		}),
	}
}

// Metrics returns the autoscaler's metrics for registration.
func (r *Reporter) Metrics() []prometheus.Collector {
	return []prometheus.Collector{r.metrics.decisions, r.metrics.leading, decisionCollector{r}}
}

func (m *metrics) countChange(ref function.Ref, d policy.Decision) {
	direction := "up"
	if d.Replicas < d.From {
		direction = "down"
	}
	m.decisions.WithLabelValues(ref.String(), direction, string(d.Reason)).Inc()
}

// Forget removes the series of a function that this instance no longer scales.
func (r *Reporter) Forget(ref function.Ref) {
	r.metrics.decisions.DeletePartialMatch(prometheus.Labels{"function_name": ref.String()})
}

var (
	targetDesc  = prometheus.NewDesc("gateway_service_target_load", "Load per replica at which another replica is added: target multiplied by target-proportion.", []string{"function_name", "scaling_type"}, nil)
	neededDesc  = prometheus.NewDesc("weir_needed_replicas", "Replicas that the load, the minimum, the working hours and the sessions need.", []string{"function_name"}, nil)
	surplusDesc = prometheus.NewDesc("weir_surplus_replicas", "Replicas beyond the needed ones, with the reason that keeps them.", []string{"function_name", "reason"}, nil)
)

// decisionCollector makes its series from each function's last decision, so that none outlasts a value of its labels.
// It has them only on the leader, because those of a former one would keep an alert firing.
type decisionCollector struct{ r *Reporter }

func (decisionCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- targetDesc
	descs <- neededDesc
	descs <- surplusDesc
}

func (c decisionCollector) Collect(series chan<- prometheus.Metric) {
	if !c.r.cfg.Provider.IsLeader() {
		return
	}
	for _, t := range c.r.cfg.Functions() {
		last := t.lastDiagnosis()
		d, s := last.decision, last.surplus
		if d.Type != "" && d.Target > 0 {
			series <- prometheus.MustNewConstMetric(targetDesc, prometheus.GaugeValue, d.Target, t.Ref.String(), string(d.Type))
		}
		if d.Reason != "" {
			series <- prometheus.MustNewConstMetric(neededDesc, prometheus.GaugeValue, float64(s.needed), t.Ref.String())
			series <- prometheus.MustNewConstMetric(surplusDesc, prometheus.GaugeValue, float64(s.replicas), t.Ref.String(), string(s.reason))
		}
	}
}
