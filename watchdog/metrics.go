package watchdog

import (
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/shirou/gopsutil/v3/process"
	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/resource"
)

// metrics contains the metrics of one watchdog, which has its own registry.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	rejected *prometheus.CounterVec
	probes   *prometheus.CounterVec
	light    *prometheus.CounterVec
	crashes  prometheus.Counter // with handler_restart only
	// Only for a handler that may start more than once.
	restarts    prometheus.Counter
	sleeps      prometheus.Counter
	wakes       *prometheus.CounterVec
	wakeSeconds prometheus.Histogram
	busy        *prometheus.GaugeVec
	// series caches the time series of requests and duration, by the index of the method
	// and by code − minStatusCode.
	series [len(methodLabels) + 1][maxStatusCode - minStatusCode + 1]atomic.Pointer[requestSeries]
}

type requestSeries struct {
	count    prometheus.Counter
	duration prometheus.Observer
}

const minStatusCode, maxStatusCode = 100, 599

// methodLabels are the values of the label method. Other methods are counted as "unknown", so
// that clients cannot create time series.
var methodLabels = [...]string{"GET", "POST", "PUT", "HEAD", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"}

// gaugeSources contains the sources of the metrics that are read for each scrape.
type gaugeSources struct {
	stats func() admission.Stats
	// highest is the maximum of an automatic limit, 0 for a fixed one.
	highest int
	ready   func() bool
	cpu     func() (seconds float64, ok bool)
	// usage returns the used share of each resource that is known.
	usage func() map[guard.ResourceKind]float64
	// shortages returns how long each resource has been short, or 0.
	shortages func() map[guard.ResourceKind]time.Duration
	// memoryPeak is guard.Guard.MemoryPeak.
	memoryPeak func() oomlimit.Peak
	// dropped is the number of lost log lines.
	dropped func() uint64
}

// metricFamily is a row of the metrics table in docs/reference/metrics.md.
type metricFamily struct{ name, kind, labels, help string }

var metricFamilies = []metricFamily{
	{contract.MetricRequests, "counter", "code, method", "Responses, including those to rejected requests."},
	{contract.MetricDuration, "histogram", "code, method", "Seconds from the request header to the end of the response."},
	{contract.MetricInFlight, "gauge", "", "Requests that have a slot."},
	{contract.MetricInFlightSeconds, "counter", "", "Total time in flight, summed over all requests. Its rate is the exact mean number of requests in flight."},
	{contract.MetricLastStart, "gauge", "", "Unix time at which a request last got a slot, or a light request began; 0 before the first."},
	{contract.MetricAbandonedRequests, "gauge", "", "Requests that have timed out or lost their client, and keep their slot because their process or server still works."},
	{contract.MetricAbandonedCompleted, "counter", "", "Abandoned requests that the server has answered without 5xx."},
	{contract.MetricMaxInflight, "gauge", "", "Current limit of requests in flight; 0 means no limit."},
	{contract.MetricHighestInflight, "gauge", "", "Maximum of watchdog_max_inflight with `max_inflight=auto`; otherwise absent."},
	{contract.MetricQueueDepth, "gauge", "", "Requests that wait for a slot."},
	{contract.MetricQueueSeconds, "counter", "", "Total waiting time, summed over all requests."},
	{contract.MetricQueueRatio, "gauge", "", "Waiting requests divided by watchdog_max_inflight; 0 without a limit."},
	{contract.MetricQueueWait, "histogram", "", "Seconds that requests waited for their slot. Requests that did not wait, or got no slot, are not included."},
	{contract.MetricRejected, "counter", "reason", "Requests that were rejected before the handler received them."},
	{contract.MetricProbeRequests, "counter", "code", "Responses to health checks and scrapes of the handler. The other metrics of requests do not include them."},
	{contract.MetricLightRequests, "counter", "code", "Responses to `light_requests`. The other counts of requests do not include them."},
	{contract.MetricLightInFlight, "gauge", "", "Light requests in progress."},
	{contract.MetricUpstreamConnections, "counter", "", "New connections to the handler; only in mode http."},
	{contract.MetricResourceUsage, "gauge", "resource", "Usage divided by limit, for `memory`, `fds` (watchdog or handler, whichever is higher), `pids` and `disk` (bytes or inodes, whichever is higher). Absent if it is unknown or the threshold is off."},
	{contract.MetricShortageSeconds, "gauge", "resource", "How long the threshold of `memory`, `fds`, `pids` or `disk` has been holding requests back; 0 while it does not."},
	{contract.MetricRequestsHeld, "gauge", "", "Requests in flight that a resource guard has not let start yet."},
	{contract.MetricHeldSeconds, "counter", "cause", "Total time in which requests in flight have waited for the handler's `start`, `memory`, `fds`, `pids` or `disk`."},
	{contract.MetricWaitSeconds, "histogram", "cause", "Seconds that requests have waited, whether or not they were served: for one of those causes, for a `slot`, or in a `pause`."},
	{contract.MetricIdleMemory, "gauge", "", "Memory in use that belongs to no request; 0 if it is unknown."},
	{contract.MetricRequestMemory, "gauge", "", "The most memory that one request has needed; 0 if it is unknown."},
	{contract.MetricMemoryPeak, "gauge", "base", "The most memory that requests have used, as a share of what was free before the first request (`cold`), or at the lowest usage after it (`warm`). Absent if it is unknown or `max_memory` is off."},
	{contract.MetricOOMKills, "counter", "", "Processes in fwatchdog's cgroup that the kernel has killed for lack of memory. A kill that also ends fwatchdog is not included."},
	{contract.MetricOOMLimit, "gauge", "", "Requests that may run at once after repeated OOM kills; 0 while no such limit applies."},
	{contract.MetricSuggestedInflight, "gauge", "", "The `max_inflight` that avoids these kills, judging by the largest request so far; 0 while no such limit applies."},
	{contract.MetricRequestsPaused, "gauge", "", "Requests whose processes are paused until memory returns."},
	{contract.MetricPauses, "counter", "", "Times that a request was paused."},
	{contract.MetricRequestsOutOfMemory, "counter", "", "Requests that were ended because pausing was not enough."},
	{contract.MetricReady, "gauge", "", "1 if /_/ready returns 200. The response of the function's ready_path is ignored."},
	{contract.MetricDrainSeconds, "gauge", "", "How long requests may run after SIGTERM: `healthcheck_interval` plus `exec_timeout`; 0 if that sets no total limit."},
	{contract.MetricCallDrainSeconds, "gauge", "limit", "How long asynchronous calls may run after SIGTERM, by a `shutdown_timeout` that is set or by the pod's `grace_period`; 0 for a limit that does not apply or is not known yet."},
	{contract.MetricDrainRisk, "gauge", "cause", "1 if SIGTERM could now end a request early: `exec_timeout` sets no total limit, `shutdown_timeout` is shorter, `streams` are open, or requests are `waiting`."},
	{contract.MetricCPUSeconds, "counter", "", "CPU seconds of the container, from its cgroup; outside a container, CPU seconds of the watchdog and the handler."},
	{contract.MetricRunnableThreads, "gauge", "", "Threads of the handler that have a processor or wait for one; 0 while no asynchronous call runs. Only in a pod."},
	{contract.MetricLogLinesDropped, "counter", "", "Log lines, including those of the handler, that were dropped because nobody read them."},
	{contract.MetricAsleep, "gauge", "", "1 while the handler sleeps, wakes or restarts. The `watchdog_handler_` metrics exist only if the handler may sleep or restart."},
	{contract.MetricHandlerBusy, "gauge", "cause", "1 while `cpu`, `port`, `lock` or an open `request` keeps the handler awake."},
	{contract.MetricHibernatedBytes, "gauge", "", "Memory that the hibernating handler has given back; 0 while it does not hibernate."},
	{contract.MetricHibernations, "counter", "result", "Hibernations: `ok`, `refused` for a stop instead, and `lost` if the handler had to be killed."},
	{contract.MetricSleeps, "counter", "", "Times that the handler was stopped for being idle."},
	{contract.MetricRestarts, "counter", "", "Restarts for `handler_max_requests`. Their starts also count as wakes."},
	{contract.MetricCrashes, "counter", "", "Exits of a serving handler after which it was started again; only with `handler_restart`."},
	{contract.MetricRestartSeconds, "counter", "", "Total time in which new requests had to wait for a restart, including postponed ones."},
	{contract.MetricWakes, "counter", "result", "Starts of a sleeping handler: `ok` or `failed`."},
	{contract.MetricWakeSeconds, "histogram", "", "Duration of successful starts of a sleeping handler."},
}

func metricHelp(name string) string {
	for _, f := range metricFamilies {
		if f.name == name {
			return f.help
		}
	}
	panic("metric " + name + " is not in the table")
}

func newMetrics() *metrics {
	codeMethod := []string{"code", "method"}
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: contract.MetricRequests, Help: metricHelp(contract.MetricRequests)}, codeMethod),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: contract.MetricDuration, Help: metricHelp(contract.MetricDuration), Buckets: prometheus.DefBuckets}, codeMethod),
		rejected: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: contract.MetricRejected, Help: metricHelp(contract.MetricRejected)}, []string{"reason"}),
		light: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: contract.MetricLightRequests, Help: metricHelp(contract.MetricLightRequests)}, []string{"code"}),
		probes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: contract.MetricProbeRequests, Help: metricHelp(contract.MetricProbeRequests)}, []string{"code"}),
	}
	for _, reason := range []string{contract.RejectInflight, contract.RejectQueue, contract.RejectDraining, contract.RejectHandlerDown} {
		m.rejected.WithLabelValues(reason)
	}
	for r := range contract.Resources() {
		m.rejected.WithLabelValues(string(r))
	}
	m.probes.WithLabelValues("200")
	m.light.WithLabelValues("200")
	m.registry.MustRegister(m.requests, m.duration, m.rejected, m.probes, m.light,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// Values of the label result.
const wakeOK, wakeFailed = "ok", "failed"

// registerSleepMetrics adds the metrics of a handler that may start more than once.
func (m *metrics) registerSleepMetrics(sleeps func() bool, restartTime func() time.Duration) {
	m.sleeps = prometheus.NewCounter(prometheus.CounterOpts{Name: contract.MetricSleeps, Help: metricHelp(contract.MetricSleeps)})
	m.restarts = prometheus.NewCounter(prometheus.CounterOpts{Name: contract.MetricRestarts, Help: metricHelp(contract.MetricRestarts)})
	m.wakes = prometheus.NewCounterVec(prometheus.CounterOpts{Name: contract.MetricWakes, Help: metricHelp(contract.MetricWakes)}, []string{"result"})
	m.wakeSeconds = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: contract.MetricWakeSeconds, Help: metricHelp(contract.MetricWakeSeconds), Buckets: prometheus.ExponentialBuckets(0.01, 2, 15)})
	m.wakes.WithLabelValues(wakeOK)
	m.wakes.WithLabelValues(wakeFailed)
	asleep := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: contract.MetricAsleep, Help: metricHelp(contract.MetricAsleep)}, func() float64 {
		if sleeps() {
			return 1
		}
		return 0
	})
	m.busy = prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: contract.MetricHandlerBusy, Help: metricHelp(contract.MetricHandlerBusy)}, []string{"cause"})
	m.setBusyGauge("")
	restartSeconds := prometheus.NewCounterFunc(prometheus.CounterOpts{Name: contract.MetricRestartSeconds, Help: metricHelp(contract.MetricRestartSeconds)},
		func() float64 { return restartTime().Seconds() })
	m.registry.MustRegister(asleep, m.busy, m.sleeps, m.restarts, restartSeconds, m.wakes, m.wakeSeconds)
}

func (m *metrics) registerCrashMetrics() {
	m.crashes = prometheus.NewCounter(prometheus.CounterOpts{Name: contract.MetricCrashes, Help: metricHelp(contract.MetricCrashes)})
	m.registry.MustRegister(m.crashes)
}

func (m *metrics) registerAbandonedMetrics(chain *call.Chain) {
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: contract.MetricAbandonedRequests, Help: metricHelp(contract.MetricAbandonedRequests)},
		func() float64 { return float64(chain.Abandoned.Load()) }))
	m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: contract.MetricAbandonedCompleted, Help: metricHelp(contract.MetricAbandonedCompleted)},
		func() float64 { return float64(chain.AbandonedCompleted.Load()) }))
}

// registerThreadGauge adds the gauge from which weir learns how many calls keep a pod busy. On one machine, weir counts by itself.
func (m *metrics) registerThreadGauge(calls *call.AsyncCalls) {
	if !calls.InPod || !proctable.CanCountRunnable() {
		return
	}
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: contract.MetricRunnableThreads, Help: metricHelp(contract.MetricRunnableThreads)},
		func() float64 {
			if !calls.AnyRunning() { // the count reads two files for each thread
				return 0
			}
			threads, _ := proctable.CountRunnable(os.Getpid())
			return float64(threads)
		}))
}

// registerGuardMetrics adds the metrics of the need for memory, of OOM kills, and of pauses.
func (m *metrics) registerGuardMetrics(g *resourceGuards, oomKills func() uint64) {
	gauge := func(name string, read func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: metricHelp(name)}, read)
	}
	counter := func(name string, read func() uint64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: metricHelp(name)}, func() float64 { return float64(read()) })
	}
	m.registry.MustRegister(
		gauge(contract.MetricIdleMemory, func() float64 { idle, _ := g.Gate.MemoryEstimates(); return idle }),
		gauge(contract.MetricRequestMemory, func() float64 { _, request := g.Gate.MemoryEstimates(); return request }),
		counter(contract.MetricOOMKills, oomKills),
		gauge(contract.MetricOOMLimit, func() float64 { return float64(g.Gate.OOMLimit(time.Now()).Allowed) }),
		gauge(contract.MetricSuggestedInflight, func() float64 { return float64(g.Gate.OOMLimit(time.Now()).Suggested) }),
		gauge(contract.MetricRequestsPaused, func() float64 { return float64(g.turns.Stats().Paused) }),
		counter(contract.MetricPauses, func() uint64 { return g.turns.Stats().Pauses }),
		counter(contract.MetricRequestsOutOfMemory, func() uint64 { return g.turns.Stats().Ended }))
}

// setBusyGauge takes the kind of an activity.BusyReason.
func (m *metrics) setBusyGauge(kind string) {
	for _, cause := range []string{activity.BusyKindCPU, activity.BusyKindPort, activity.BusyKindLock, activity.BusyKindRequest} {
		m.busy.WithLabelValues(cause).Set(map[string]float64{kind: 1}[cause])
	}
}

// registerConnectionCounter adds the counter of connections to the handler, and returns what increments it.
func (m *metrics) registerConnectionCounter() (increment func()) {
	c := prometheus.NewCounter(prometheus.CounterOpts{Name: contract.MetricUpstreamConnections, Help: metricHelp(contract.MetricUpstreamConnections)})
	m.registry.MustRegister(c)
	return c.Inc
}

// observeRequest counts a request.
func (m *metrics) observeRequest(method string, code int, duration time.Duration) {
	s := m.seriesFor(method, code)
	s.count.Inc()
	s.duration.Observe(duration.Seconds())
}

func (m *metrics) seriesFor(method string, code int) *requestSeries {
	index := len(methodLabels)
	for i, known := range methodLabels {
		if method == known {
			index = i
			break
		}
	}
	if code < minStatusCode || code > maxStatusCode {
		return m.newSeries(index, code)
	}
	cached := &m.series[index][code-minStatusCode]
	s := cached.Load()
	if s == nil {
		s = m.newSeries(index, code)
		cached.Store(s)
	}
	return s
}

func (m *metrics) newSeries(index, code int) *requestSeries {
	method := "unknown"
	if index < len(methodLabels) {
		method = strings.ToLower(methodLabels[index])
	}
	label := strconv.Itoa(code)
	return &requestSeries{m.requests.WithLabelValues(label, method), m.duration.WithLabelValues(label, method)}
}

// gaugeCollector reads the admission once per scrape, so that its metrics are
// consistent.
type gaugeCollector struct {
	gaugeSources
	inFlight, inFlightSeconds, lastStart, max, highest, light *prometheus.Desc
	queued, queuedSeconds, queueRatio, held, heldSeconds      *prometheus.Desc
	ready, cpu, usage, shortage, memoryPeak, logLinesDropped  *prometheus.Desc
}

func newGaugeCollector(g gaugeSources) *gaugeCollector {
	desc := func(name string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, metricHelp(name), labels, nil)
	}
	return &gaugeCollector{
		gaugeSources:    g,
		inFlight:        desc(contract.MetricInFlight),
		inFlightSeconds: desc(contract.MetricInFlightSeconds),
		lastStart:       desc(contract.MetricLastStart),
		max:             desc(contract.MetricMaxInflight),
		highest:         desc(contract.MetricHighestInflight),
		queued:          desc(contract.MetricQueueDepth),
		queuedSeconds:   desc(contract.MetricQueueSeconds),
		queueRatio:      desc(contract.MetricQueueRatio),
		light:           desc(contract.MetricLightInFlight),
		held:            desc(contract.MetricRequestsHeld),
		heldSeconds:     desc(contract.MetricHeldSeconds, "cause"),
		ready:           desc(contract.MetricReady),
		cpu:             desc(contract.MetricCPUSeconds),
		usage:           desc(contract.MetricResourceUsage, "resource"),
		shortage:        desc(contract.MetricShortageSeconds, "resource"),
		memoryPeak:      desc(contract.MetricMemoryPeak, "base"),
		logLinesDropped: desc(contract.MetricLogLinesDropped),
	}
}

func (c *gaugeCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.inFlight, c.inFlightSeconds, c.lastStart, c.max, c.highest, c.light,
		c.queued, c.queuedSeconds, c.queueRatio, c.held, c.heldSeconds, c.ready, c.cpu, c.usage, c.shortage, c.memoryPeak, c.logLinesDropped,
	} {
		out <- d
	}
}

func (c *gaugeCollector) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	}
	s := c.stats()
	gauge(c.inFlight, float64(s.InFlight))
	counter(c.inFlightSeconds, s.InFlightSeconds)
	gauge(c.light, float64(s.Light))
	last := 0.0
	if !s.LastUse.IsZero() {
		last = float64(s.LastUse.UnixNano()) / 1e9
	}
	gauge(c.lastStart, last)
	gauge(c.max, float64(s.Limit))
	if c.gaugeSources.highest > 0 {
		gauge(c.highest, float64(c.gaugeSources.highest))
	}
	gauge(c.queued, float64(s.Waiting[admission.CauseSlot]))
	counter(c.queuedSeconds, s.WaitingSeconds[admission.CauseSlot])
	gauge(c.queueRatio, float64(s.Waiting[admission.CauseSlot])/float64(max(1, s.Limit)))
	gauge(c.held, float64(s.WaitingForGuard()))
	for cause := admission.CauseStart; cause < admission.CausePause; cause++ {
		counter(c.heldSeconds, s.WaitingSeconds[cause], cause.String())
	}
	ready := 0.0
	if c.gaugeSources.ready() {
		ready = 1
	}
	gauge(c.ready, ready)
	if seconds, ok := c.gaugeSources.cpu(); ok {
		counter(c.cpu, seconds)
	}
	if c.gaugeSources.dropped != nil {
		counter(c.logLinesDropped, float64(c.gaugeSources.dropped()))
	}
	if c.gaugeSources.usage != nil {
		for kind, share := range c.gaugeSources.usage() {
			gauge(c.usage, share, string(kind))
		}
	}
	if c.shortages != nil {
		for kind, d := range c.shortages() {
			gauge(c.shortage, d.Seconds(), string(kind))
		}
	}
	if c.gaugeSources.memoryPeak != nil {
		if peak := c.gaugeSources.memoryPeak(); peak.Known {
			gauge(c.memoryPeak, peak.Cold, contract.PeakBaseCold)
			gauge(c.memoryPeak, peak.Warm, contract.PeakBaseWarm)
		}
	}
}

// newCPUSecondsFunc returns the source of watchdog_cpu_seconds_total. For PID 1 this is the
// cgroup of the container, if it has one. Any other process shares its cgroup with unrelated
// processes. It therefore returns the sum of its own CPU time and that of its exited children
// and of the handler.
func newCPUSecondsFunc(handlerPID func() int) (readSeconds func() (float64, bool)) {
	if os.Getpid() == 1 {
		if read := resource.NewCgroupCPUFunc(); read != nil {
			return read
		}
	}
	return func() (float64, bool) {
		var own, children unix.Rusage
		if unix.Getrusage(unix.RUSAGE_SELF, &own) != nil || unix.Getrusage(unix.RUSAGE_CHILDREN, &children) != nil {
			return 0, false
		}
		sum := rusageSeconds(own) + rusageSeconds(children)
		if pid := handlerPID(); pid > 0 {
			if p, err := process.NewProcess(int32(pid)); err == nil {
				if times, err := p.Times(); err == nil {
					sum += times.User + times.System
				}
			}
		}
		return sum, true
	}
}

func rusageSeconds(u unix.Rusage) float64 {
	return float64(u.Utime.Nano()+u.Stime.Nano()) / 1e9
}
