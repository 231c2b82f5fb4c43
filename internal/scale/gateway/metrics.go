package gateway

import (
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// unknownFunctionName is the function_name of requests to functions that do not exist.
// It has no dot, so no function can have it.
const unknownFunctionName = "unknown"

// metrics collects the gateway's metrics, and those of its dispatchers. A request to an unknown function creates no
// series, and those of a function disappear when it is deleted.
type metrics struct {
	dispatch                                    prometheus.Collector
	invocations, retries, errors, podRejections *prometheus.CounterVec
	healthChecks, startingPages                 *prometheus.CounterVec
	seconds, waits                              *prometheus.HistogramVec

	mu sync.RWMutex
	// finished contains the series of invocations and seconds by function, because a lookup by labels is slow.
	finished map[string][]statusSeries
}

// statusSeries are the series for the requests to one function that have ended with one status.
type statusSeries struct {
	code    int
	count   prometheus.Counter
	seconds prometheus.Observer
}

func newMetrics(dispatch prometheus.Collector) *metrics {
	counter := func(name, help, label string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"function_name", label})
	}
	return &metrics{
		dispatch:    dispatch,
		finished:    map[string][]statusSeries{},
		invocations: counter("gateway_function_invocation_total", "Finished requests by response status.", "code"),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "gateway_functions_seconds",
			Help:    "Duration of requests, including the time waiting for a pod.",
			Buckets: []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 120}}, []string{"function_name", "code"}),
		waits: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "weir_wait_seconds",
			Help: "Time that HTTP requests have waited for a pod, whether or not they were served.", Buckets: waitBuckets}, []string{"function_name", "cause"}),
		retries:       counter("weir_repeats_total", "Retried requests by why the previous attempt failed.", "cause"),
		errors:        counter("weir_refusals_total", "Requests that the gateway answered with an error of its own.", "reason"),
		podRejections: counter("weir_pod_refusals_total", "Attempts rejected by a pod's fwatchdog or of-watchdog.", "reason"),
		healthChecks:  counter("weir_monitor_requests_total", "Health checks and scrapes of functions. The other metrics of requests do not include them.", "result"),
		startingPages: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "weir_starting_pages_total",
			Help: "Requests of browsers that got the starting page."}, []string{"function_name"}),
	}
}

// Metrics returns the collector of the gateway's metrics.
func (g *Gateway) Metrics() prometheus.Collector { return g.metrics }

// MetricsHandler serves the metrics of the gateway, of the process, and those of
// more.
func (g *Gateway) MetricsHandler(more ...prometheus.Collector) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(g.Metrics(), collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r.MustRegister(more...)
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{MaxRequestsInFlight: 8})
}

// collectors returns all metrics. The dispatchers' metrics come first, because they forget deleted functions.
func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.dispatch, m.invocations, m.seconds, m.waits, m.retries, m.errors, m.podRejections, m.healthChecks, m.startingPages}
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, c := range m.collectors() {
		c.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	for _, c := range m.collectors() {
		c.Collect(ch)
	}
}

// forget removes the series of a deleted function.
func (m *metrics) forget(ref function.Ref) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.finished, ref.String())
	name := prometheus.Labels{"function_name": ref.String()}
	for _, v := range []interface{ DeletePartialMatch(prometheus.Labels) int }{m.invocations, m.seconds, m.waits, m.retries, m.errors, m.podRejections, m.healthChecks, m.startingPages} {
		v.DeletePartialMatch(name)
	}
}

// observe counts a finished request.
func (m *metrics) observe(name string, code int, duration time.Duration) {
	m.mu.RLock()
	s, ok := m.findSeries(name, code)
	m.mu.RUnlock()
	if !ok {
		s = m.addSeries(name, code)
	}
	s.count.Inc()
	s.seconds.Observe(duration.Seconds())
}

// findSeries returns series that add has created. The caller holds mu.
func (m *metrics) findSeries(name string, code int) (statusSeries, bool) {
	for _, s := range m.finished[name] {
		if s.code == code {
			return s, true
		}
	}
	return statusSeries{}, false
}

func (m *metrics) addSeries(name string, code int) statusSeries {
	m.mu.Lock()
	defer m.mu.Unlock()
	s, ok := m.findSeries(name, code)
	if !ok {
		label := codeLabel(code)
		s = statusSeries{code, m.invocations.WithLabelValues(name, label), m.seconds.WithLabelValues(name, label)}
		m.finished[name] = append(m.finished[name], s)
	}
	return s
}

// CountUnknownFunction counts a request to a function that does not exist.
func (g *Gateway) CountUnknownFunction(code int) {
	g.metrics.invocations.WithLabelValues(unknownFunctionName, codeLabel(code)).Inc()
}

// codeLabel returns "other" for codes without a status text, so that a handler cannot
// create hundreds of series.
func codeLabel(code int) string {
	if code != contract.StatusClientClosed && http.StatusText(code) == "" {
		return "other"
	}
	return strconv.Itoa(code)
}

// rejectReasonLabel returns the metric label for a fwatchdog's reason. Unknown reasons
// share one label.
func rejectReasonLabel(reason string) string {
	switch reason {
	case contract.RejectInflight, contract.RejectQueue, contract.RejectDraining, contract.RejectNoCapacity,
		contract.RejectHandlerDown, contract.RejectRestart:
		return reason
	}
	if contract.IsResource(reason) {
		return reason
	}
	return "other"
}
