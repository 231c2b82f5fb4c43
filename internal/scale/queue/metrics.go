package queue

import (
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// metrics are the metrics of calls. Functions that do not exist have no series.
type metrics struct {
	q *Queue

	processed, submitted, dead, deliveries, refused, retries *prometheus.CounterVec
	age                                                      *prometheus.HistogramVec

	pending, inflight, retrying, slowed *prometheus.Desc // calculated when the metrics are read

	// known are the functions with series.
	known sync.Map
}

func newMetrics(q *Queue) *metrics {
	// Metrics of OpenFaaS have this label.
	worker := prometheus.Labels{"queue_name": "weir"}
	counter := func(name, help string, all prometheus.Labels, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: all}, append([]string{"function_name"}, labels...))
	}
	gauge := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"function_name"}, worker)
	}
	return &metrics{
		q:          q,
		pending:    gauge("queue_worker_pending_messages", "Asynchronous calls that are ready to run. All instances with the same store report the same number."),
		inflight:   gauge("queue_worker_function_invocation_inflight", "Asynchronous calls that run in pods."),
		processed:  counter("queue_worker_messages_processed_total", "Asynchronous calls that ended, by state.", worker, "state"),
		submitted:  counter("queue_worker_messages_submitted_total", "Accepted asynchronous calls.", worker),
		dead:       counter("weir_async_dead_letters_total", "Asynchronous calls that failed and became dead letters, by reason: status, attempts, expired or undecodable.", nil, "reason"),
		deliveries: counter("weir_async_deliveries_total", "Asynchronous calls sent to pods, including retries.", nil),
		refused:    counter("weir_async_refused_total", "Asynchronous calls that a pod rejected, also if another one accepted them.", nil),
		retries:    counter("weir_async_retries_total", "Attempts of asynchronous calls after their first.", nil),
		retrying: prometheus.NewDesc("weir_async_retries_waiting",
			"Asynchronous calls that wait for a retry. All instances with the same store report about the same number.", []string{"function_name"}, nil),
		slowed: prometheus.NewDesc("weir_async_retries_slowed",
			"1 while retries are slowed down, by cause: limit or outage.", []string{"function_name", "cause"}, nil),
		age: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "weir_async_seconds",
			Help:    "Time from the acceptance of an asynchronous call to its end.",
			Buckets: []float64{.01, .05, .1, .5, 1, 5, 10, 30, 60, 300, 1800, 7200, 43200, 86400}}, []string{"function_name"}),
	}
}

// ensureSeries returns the name of a function, and creates all its series: a rate needs a value before the
// first increase.
func (m *metrics) ensureSeries(ref function.Ref) (functionLabel string) {
	name := ref.String()
	if _, known := m.known.LoadOrStore(ref, true); !known {
		for _, c := range []*prometheus.CounterVec{m.submitted, m.deliveries, m.refused, m.retries} {
			c.WithLabelValues(name)
		}
		for _, state := range []storage.State{storage.StateSucceeded, storage.StateFailed, storage.StateDead} {
			m.processed.WithLabelValues(name, string(state))
		}
		for _, reason := range []string{reasonNonRetryableStatus, reasonAttemptsExhausted, reasonExpired, reasonUndecodable} {
			m.dead.WithLabelValues(name, reason)
		}
	}
	return name
}

// countEndedCall counts a call that has ended.
func (m *metrics) countEndedCall(ref function.Ref, call *storage.Call) {
	name := m.ensureSeries(ref)
	m.processed.WithLabelValues(name, string(call.State)).Inc()
	if call.Reason != reasonCancelled {
		m.q.queueOf(storage.LaneOf(ref)).countEnded()
	}
	if call.State != storage.StateSucceeded && call.Reason != reasonCancelled {
		reason, _, _ := strings.Cut(call.Reason, ":")
		m.dead.WithLabelValues(name, reason).Inc()
	}
	m.age.WithLabelValues(name).Observe(time.Since(call.Accepted).Seconds())
}

// Metrics returns the metrics of the queue and of its callbacks.
func (q *Queue) Metrics() []prometheus.Collector {
	return append([]prometheus.Collector{q.metrics}, q.callbacks.collectors()...)
}

func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.processed, m.submitted, m.dead, m.deliveries, m.refused, m.retries, m.age}
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.pending
	ch <- m.inflight
	ch <- m.retrying
	ch <- m.slowed
	for _, c := range m.collectors() {
		c.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	for _, f := range m.q.allQueues() {
		if f.lane != storage.CallbackLane && f.readyCount() > 0 {
			m.ensureSeries(f.ref)
		}
	}
	for key := range m.known.Range {
		ref := key.(function.Ref)
		if m.q.cfg.Fleet.Get(ref) == nil {
			m.known.Delete(ref)
			for _, c := range m.collectors() {
				c.(interface{ DeletePartialMatch(prometheus.Labels) int }).DeletePartialMatch(prometheus.Labels{"function_name": ref.String()})
			}
			continue
		}
		f := m.q.queueOf(storage.LaneOf(ref))
		pending, inflight := f.readyCount()+int(f.waiting.Load()), f.running()
		ch <- prometheus.MustNewConstMetric(m.pending, prometheus.GaugeValue, float64(pending), ref.String())
		ch <- prometheus.MustNewConstMetric(m.inflight, prometheus.GaugeValue, float64(inflight), ref.String())
		retries := m.q.Retries(ref)
		ch <- prometheus.MustNewConstMetric(m.retrying, prometheus.GaugeValue, float64(retries.Waiting), ref.String())
		for _, cause := range []retry.FailureMode{retry.RateLimited, retry.Outage} {
			slowed := 0.0
			if retries.Slowed == cause {
				slowed = 1
			}
			ch <- prometheus.MustNewConstMetric(m.slowed, prometheus.GaugeValue, slowed, ref.String(), string(cause))
		}
	}
	for _, c := range m.collectors() {
		c.Collect(ch)
	}
}
