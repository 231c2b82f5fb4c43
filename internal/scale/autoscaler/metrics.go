package autoscaler

import (
	"maps"
	"slices"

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
	return []prometheus.Collector{a.metrics.target, a.metrics.decisions, a.metrics.leading, surplusCollector{a}}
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

var (
	neededDesc  = prometheus.NewDesc("weir_needed_replicas", "Replicas that the load, the minimum, the working hours and the sessions need.", []string{"function_name"}, nil)
	surplusDesc = prometheus.NewDesc("weir_surplus_replicas", "Replicas beyond the needed ones, with the reason that keeps them.", []string{"function_name", "reason"}, nil)
)

// surplusCollector has series only on the leader, because those of a former one would keep an alert firing.
type surplusCollector struct{ a *Autoscaler }

func (surplusCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- neededDesc
	descs <- surplusDesc
}

func (c surplusCollector) Collect(series chan<- prometheus.Metric) {
	if !c.a.cfg.Provider.IsLeader() {
		return
	}
	c.a.mu.Lock()
	functions := slices.Collect(maps.Values(c.a.functions))
	c.a.mu.Unlock()
	for _, t := range functions {
		t.mu.Lock()
		s := t.surplus
		decided := t.last.Reason != ""
		t.mu.Unlock()
		if decided {
			series <- prometheus.MustNewConstMetric(neededDesc, prometheus.GaugeValue, float64(s.needed), t.ref.String())
			series <- prometheus.MustNewConstMetric(surplusDesc, prometheus.GaugeValue, float64(s.replicas), t.ref.String(), string(s.reason))
		}
	}
}
