package dispatch

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// metrics collects the metrics about waiting requests and scaling from zero.
type metrics struct {
	registry *Registry
	memory   *memoryMetrics
	wakeMetrics

	// These are calculated when the metrics are read.
	started, connections, inflight, waiting, replicas, readyPods, minReplicas *prometheus.Desc
	unhealthy, hibernated, hibernationWakes                                   *prometheus.Desc
}

// wakeMetrics are counted when something happens. The series of wakes disappear with the function.
type wakeMetrics struct {
	wakes                                 *prometheus.CounterVec
	wakeScale, wakeStarted, wakeFirstByte prometheus.Histogram
}

func newMetrics(r *Registry) *metrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"function_name"}, nil)
	}
	wake := func(stage, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: "weir_wake_" + stage + "_seconds", Help: help,
			Buckets: []float64{.005, .01, .02, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 120}})
	}
	return &metrics{
		registry: r,
		memory:   newMemoryMetrics(r.cfg.Fleet),
		wakeMetrics: wakeMetrics{
			wakes: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "weir_wakes_total",
				Help: "Scale-from-zero requests sent to the provider."}, []string{"function_name", "result"}),
			wakeScale:     wake("scale", "Scale from zero: time from the first request until the provider accepted the replicas."),
			wakeStarted:   wake("started", "Scale from zero: time from the first request until the first pod was ready."),
			wakeFirstByte: wake("first_byte", "Scale from zero: time from the first request until the first response to a waiting request."),
		},

		started:     desc("gateway_function_invocation_started", "Received requests."),
		connections: desc("weir_upstream_connections_total", "New connections to pods."),
		inflight:    desc("gateway_function_invocation_inflight", "Requests in progress, including those waiting for a pod."),
		waiting:     desc("weir_held_requests", "Requests waiting for a pod."),
		unhealthy:   desc("weir_avoided_replicas", "Replicas that this instance avoids because they only fail."),
		replicas:    desc("gateway_service_count", "Desired replicas."),
		readyPods:   desc("gateway_service_ready_count", "Ready pods."),
		minReplicas: desc("gateway_service_min", "Minimum replicas while not scaled to zero."),

		hibernated:       desc("weir_hibernated_bytes", "Memory that the hibernating replicas of a local function have freed."),
		hibernationWakes: desc("weir_hibernation_wake_seconds", "Time that its replicas took to wake from hibernation."),
	}
}

// Metrics returns the collector of the Registry's metrics. Before it collects, it forgets deleted functions.
func (r *Registry) Metrics() prometheus.Collector { return r.metrics }

// collectors returns the metrics that collect themselves.
func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.wakes, m.wakeScale, m.wakeStarted, m.wakeFirstByte, m.memory}
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.started, m.connections, m.inflight, m.waiting, m.unhealthy, m.replicas, m.readyPods, m.minReplicas, m.hibernated, m.hibernationWakes} {
		ch <- d
	}
	for _, c := range m.collectors() {
		c.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	for e := range m.registry.cfg.Fleet.All() {
		m.collectFunction(ch, e)
	}
	for _, d := range m.registry.allDispatchers() {
		if d.entry.Load().Deleted() {
			m.forget(d.ref)
		} else {
			m.collectDispatcher(ch, d)
		}
	}
	for _, c := range m.collectors() {
		c.Collect(ch)
	}
}

// forget removes the series of a deleted function, also those of the Registry's user.
func (m *metrics) forget(ref function.Ref) {
	m.wakes.DeletePartialMatch(prometheus.Labels{"function_name": ref.String()})
	m.registry.forget(ref)
}

func (m *metrics) collectFunction(ch chan<- prometheus.Metric, e *fleet.Entry) {
	fn := e.Function()
	name := fn.Ref.String()
	for desc, value := range map[*prometheus.Desc]int{m.replicas: fn.Replicas, m.readyPods: e.StartedPodCount(), m.minReplicas: fn.Spec.Min} {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), name)
	}
	if h := fn.Hibernation; h.After > 0 {
		ch <- prometheus.MustNewConstMetric(m.hibernated, prometheus.GaugeValue, float64(h.FreedBytes), name)
		ch <- prometheus.MustNewConstSummary(m.hibernationWakes, h.Wakes, h.WakeSeconds, nil, name)
	}
}

func (m *metrics) collectDispatcher(ch chan<- prometheus.Metric, d *Dispatcher) {
	load := d.Load()
	ch <- prometheus.MustNewConstMetric(m.started, prometheus.CounterValue, float64(load.Requests), d.name)
	ch <- prometheus.MustNewConstMetric(m.connections, prometheus.CounterValue, float64(d.connections.Load()), d.name)
	ch <- prometheus.MustNewConstMetric(m.inflight, prometheus.GaugeValue, float64(load.Running+load.Waiting), d.name)
	ch <- prometheus.MustNewConstMetric(m.waiting, prometheus.GaugeValue, float64(load.Waiting), d.name)
	ch <- prometheus.MustNewConstMetric(m.unhealthy, prometheus.GaugeValue, float64(d.countUnhealthyPods()), d.name)
}
