package dispatch

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// memoryMetrics exports function.MemoryStatus. A function has at most one series of each metric.
type memoryMetrics struct {
	fleet                                      *fleet.Fleet
	used, need, earlySleeps, sleptFor, waiting *prometheus.Desc
}

func newMemoryMetrics(functions *fleet.Fleet) *memoryMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, append([]string{"function_name"}, labels...), nil)
	}
	return &memoryMetrics{
		fleet:       functions,
		used:        desc("weir_memory_used_bytes", "Memory that the replicas of a local function hold."),
		need:        desc("weir_memory_need_bytes", "Memory that weir frees before one of its replicas starts or wakes."),
		earlySleeps: desc("weir_early_sleeps_total", "Times that it has slept early to make room for another function."),
		sleptFor:    desc("weir_slept_early", "1 from such a sleep until it runs again.", "for_function"),
		waiting:     desc("weir_waiting_for_room", "1 while one of its replicas may not start or wake yet.", "reason"),
	}
}

// Describe implements prometheus.Collector.
func (m *memoryMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.used, m.need, m.earlySleeps, m.sleptFor, m.waiting} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *memoryMetrics) Collect(ch chan<- prometheus.Metric) {
	for e := range m.fleet.All() {
		if fn := e.Function(); !fn.Memory.IsZero() {
			m.collectFunction(ch, fn.Ref.String(), fn.Memory)
		}
	}
}

func (m *memoryMetrics) collectFunction(ch chan<- prometheus.Metric, name string, memory function.MemoryStatus) {
	ch <- prometheus.MustNewConstMetric(m.used, prometheus.GaugeValue, float64(memory.UsedBytes), name)
	ch <- prometheus.MustNewConstMetric(m.need, prometheus.GaugeValue, float64(memory.NeedBytes), name)
	ch <- prometheus.MustNewConstMetric(m.earlySleeps, prometheus.CounterValue, float64(memory.EarlySleeps), name)
	if memory.SleptFor != "" {
		ch <- prometheus.MustNewConstMetric(m.sleptFor, prometheus.GaugeValue, 1, name, memory.SleptFor)
	}
	if memory.Waiting != "" {
		ch <- prometheus.MustNewConstMetric(m.waiting, prometheus.GaugeValue, 1, name, memory.WaitingReason)
	}
}
