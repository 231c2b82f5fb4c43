package autoscaler

import (
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// metrics has series only for functions that exist, and only on the leader.
type metrics struct {
	decisions *prometheus.CounterVec
	leading   prometheus.GaugeFunc
}

func newMetrics(a *Autoscaler) *metrics {
	return &metrics{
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
	return []prometheus.Collector{a.metrics.decisions, a.metrics.leading, decisionCollector{a}}
}

func (m *metrics) countChange(ref function.Ref, d policy.Decision) {
	direction := "up"
	if d.Replicas < d.From {
		direction = "down"
	}
	m.decisions.WithLabelValues(ref.String(), direction, string(d.Reason)).Inc()
}

func (m *metrics) remove(ref function.Ref) {
	m.decisions.DeletePartialMatch(prometheus.Labels{"function_name": ref.String()})
}

var (
	targetDesc  = prometheus.NewDesc("gateway_service_target_load", "Load per replica at which another replica is added: target multiplied by target-proportion.", []string{"function_name", "scaling_type"}, nil)
	neededDesc  = prometheus.NewDesc("weir_needed_replicas", "Replicas that the load, the minimum, the working hours and the sessions need.", []string{"function_name"}, nil)
	surplusDesc = prometheus.NewDesc("weir_surplus_replicas", "Replicas beyond the needed ones, with the reason that keeps them.", []string{"function_name", "reason"}, nil)
)

// decisionCollector makes its series from each function's last decision, so that none outlasts a value of its labels.
// It has them only on the leader, because those of a former one would keep an alert firing.
type decisionCollector struct{ a *Autoscaler }

func (decisionCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- targetDesc
	descs <- neededDesc
	descs <- surplusDesc
}

func (c decisionCollector) Collect(series chan<- prometheus.Metric) {
	if !c.a.cfg.Provider.IsLeader() {
		return
	}
	c.a.mu.Lock()
	functions := slices.Collect(maps.Values(c.a.functions))
	c.a.mu.Unlock()
	for _, t := range functions {
		t.mu.Lock()
		s := t.surplus
		d := t.last
		t.mu.Unlock()
		if d.Type != "" && d.Target > 0 {
			series <- prometheus.MustNewConstMetric(targetDesc, prometheus.GaugeValue, d.Target, t.ref.String(), string(d.Type))
		}
		if d.Reason != "" {
			series <- prometheus.MustNewConstMetric(neededDesc, prometheus.GaugeValue, float64(s.needed), t.ref.String())
			series <- prometheus.MustNewConstMetric(surplusDesc, prometheus.GaugeValue, float64(s.replicas), t.ref.String(), string(s.reason))
		}
	}
}
