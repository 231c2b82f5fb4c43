package watchdog

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/fwatchdog/hibernate"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/host/diskfile"
)

const sleepModeHibernate = "hibernate"

// hibernationReporter reports what a hibernating handler does, in the log, the metrics and to weir.
type hibernationReporter struct {
	cfg     *Config
	log     *logger
	metrics *metrics
	dir     string // of the file; empty unless the handler may hibernate
	freed   prometheus.Gauge
	results *prometheus.CounterVec
	noDisk  bool   // dir could not hold the file at the start
	counted bool   // the current sleep has begun as a hibernation, and is in the metrics
	refusal string // the last reason that was logged

	told contract.Event // the last EventHibernated
}

func (h *hibernationReporter) enabled() bool { return h.dir != "" }

// prepare chooses the directory and registers the metrics, if the handler is to hibernate.
func (h *hibernationReporter) prepare() error {
	if h.cfg.HandlerSleep != sleepModeHibernate {
		return nil
	}
	if h.cfg.HandlerIdleTimeout <= 0 {
		h.log.warnf("warning: handler_sleep=hibernate has no effect until you set handler_idle_timeout")
		return nil
	}
	h.dir = h.cfg.HibernateDir
	if h.dir == "" {
		h.chooseDir()
	} else if err := diskfile.CheckDir(h.dir); err != nil {
		return settings.NewError("hibernate_dir", h.dir, fmt.Sprintf("a writable directory on a disk, but %v", err))
	}
	h.freed = prometheus.NewGauge(prometheus.GaugeOpts{Name: contract.MetricHibernatedBytes, Help: metricHelp(contract.MetricHibernatedBytes)})
	h.results = prometheus.NewCounterVec(prometheus.CounterOpts{Name: contract.MetricHibernations, Help: metricHelp(contract.MetricHibernations)}, []string{"result"})
	for _, result := range []string{"ok", "refused", "lost"} {
		h.results.WithLabelValues(result)
	}
	h.metrics.registry.MustRegister(h.freed, h.results)
	return nil
}

// chooseDir takes the first usual directory that can hold the file. If none can, each hibernation tries the first again.
func (h *hibernationReporter) chooseDir() {
	first := cmp.Or(settings.ParseEnviron(h.cfg.Environ)["TMPDIR"], "/var/tmp")
	for _, dir := range []string{first, "/var/tmp", "/tmp"} {
		if diskfile.CheckDir(dir) == nil {
			h.dir = dir
			return
		}
	}
	h.dir = first
	h.noDisk = true
	h.log.warnf("warning: the handler will be stopped, not hibernated, because %v. Set hibernate_dir to a writable directory on a disk", diskfile.CheckDir(first))
}

func (h *hibernationReporter) onHibernated(e handler.HibernatedEvent) {
	h.counted = true
	h.freed.Set(float64(e.Freed))
	h.results.WithLabelValues("ok").Inc()
	h.metrics.sleeps.Inc()
	h.told = contract.Event{Kind: contract.EventHibernated, Bytes: e.Freed, Total: e.Total}
	parent.Send(h.told)
	h.log.printf("no request for %s: the handler hibernates, and has freed %s in %s", e.Idle, contract.FormatFreedMemory(e.Freed, e.Total), e.Took.Round(time.Millisecond))
}

func (h *hibernationReporter) onResumed(e handler.ResumedEvent) {
	h.freed.Set(0)
	h.metrics.wakes.WithLabelValues(wakeOK).Inc()
	h.metrics.wakeSeconds.Observe(e.Took.Seconds())
	parent.Send(contract.Event{Kind: contract.EventResumed, Millis: e.Took.Milliseconds(), Text: e.Reason})
	h.log.printf("the handler is awake for %s; it took %s to leave hibernation", e.Reason, e.Took.Round(time.Millisecond))
}

func (h *hibernationReporter) onProcessesLost(e handler.ProcessesLost) {
	text := fmt.Sprintf("these processes ended right after the wake-up, and their memory is lost: %.120s. "+
		"If the server took the pause for a hang, raise the timeout of its workers", strings.Join(e.Processes, ", "))
	parent.Send(contract.Event{Kind: contract.EventProcessesLost, Text: text})
	h.logStopReason(slog.LevelWarn, "warning: "+text)
}

func (h *hibernationReporter) onRefused(e handler.HibernationRefused) {
	reason := e.Err.Error()
	if errors.Is(e.Err, hibernate.ErrIOUring) && !h.cfg.DenyIOUring {
		reason += ". If it also works without, as Node does, " + h.howToDenyIOUring()
	}
	h.results.WithLabelValues("refused").Inc()
	parent.Send(contract.Event{Kind: contract.EventStopping, Text: reason})
	if reason != h.refusal {
		h.refusal = reason
		h.logStopReason(slog.LevelWarn, "warning: the handler cannot hibernate, and is stopped instead, because "+reason)
	}
}

// denyIOUring applies deny_io_uring. Call it before the handler starts.
func (h *hibernationReporter) denyIOUring() {
	if !h.cfg.DenyIOUring {
		return
	}
	if err := hibernate.DenyIOUring(); err != nil {
		h.log.warnf("warning: deny_io_uring has no effect (%v), so a handler that uses io_uring is stopped instead of hibernating", err)
	}
}

func (h *hibernationReporter) howToDenyIOUring() string {
	const setting = "deny_io_uring"
	switch flag := contract.SettingName(setting); {
	case flag != setting:
		return "start weir run with " + flag + "=true"
	case h.cfg.replica:
		return "add " + setting + ": true to the function's environment"
	}
	return "set " + setting + "=true"
}

func (h *hibernationReporter) onStateChange(c handler.StateChange) {
	switch {
	case c.To == handler.Serving:
		h.counted = false
	case c.Cause == handler.ErrHibernateTimeout:
		text := fmt.Sprintf("it has hibernated for %s (%s)", h.cfg.HibernateTimeout, contract.SettingName("hibernate_timeout"))
		parent.Send(contract.Event{Kind: contract.EventStopping, Text: text})
		h.log.printf("stopping the handler, because %s", text)
	case errors.Is(c.Cause, hibernate.ErrKilled), c.Cause == handler.ErrEndedAtWake:
		h.freed.Set(0)
		h.results.WithLabelValues("lost").Inc()
		parent.Send(contract.Event{Kind: contract.EventStopping, Text: c.Cause.Error()})
		h.logStopReason(slog.LevelError, fmt.Sprintf("error: %v. What it had only in memory is lost, and the next request starts it anew", c.Cause))
	}
}

// logStopReason logs a failure that an EventStopping or EventProcessesLost has reported.
func (h *hibernationReporter) logStopReason(level slog.Level, text string) {
	parent.Send(contract.Event{Kind: contract.EventFailure, Text: text, Repeats: true})
	h.log.logf(level, "%s", text)
}
