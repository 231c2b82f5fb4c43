package watchdog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/fwatchdog/hibernate"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/host/diskfile"
)

const sleepHibernate = "hibernate"

// hibernation reports what a hibernating handler does, in the log, the metrics and to weir.
type hibernation struct {
	w       *Watchdog // nil unless the handler may hibernate
	dir     string
	freed   prometheus.Gauge
	results *prometheus.CounterVec
	counted bool   // the current sleep has begun as a hibernation, and is in the metrics
	refusal string // the last reason that was logged
}

func (h *hibernation) on() bool { return h.w != nil }

// prepare returns the directory of the file, or "" if the handler does not hibernate.
func (h *hibernation) prepare(w *Watchdog) (dir string, err error) {
	c := &w.cfg
	if c.HandlerSleep != sleepHibernate {
		return "", nil
	}
	if c.HandlerIdleTimeout <= 0 {
		w.log.printf("warning: handler_sleep=hibernate has no effect until you set handler_idle_timeout")
		return "", nil
	}
	if h.dir = c.HibernateDir; h.dir != "" {
		if err := diskfile.Check(h.dir); err != nil {
			return "", settings.NewError("hibernate_dir", h.dir, fmt.Sprintf("a writable directory on a disk, but %v", err))
		}
	} else {
		usual := []string{cmp.Or(settings.Environ(c.Environ)["TMPDIR"], "/var/tmp"), "/var/tmp", "/tmp"}
		if i := slices.IndexFunc(usual, func(dir string) bool { return diskfile.Check(dir) == nil }); i >= 0 {
			h.dir = usual[i]
		} else {
			h.dir = usual[0]
			w.log.printf("warning: the handler will be stopped, not hibernated, because %v. Set hibernate_dir to a writable directory on a disk", diskfile.Check(h.dir))
		}
	}
	h.w, h.freed = w, prometheus.NewGauge(prometheus.GaugeOpts{Name: contract.MetricHibernated, Help: help(contract.MetricHibernated)})
	h.results = prometheus.NewCounterVec(prometheus.CounterOpts{Name: contract.MetricHibernations, Help: help(contract.MetricHibernations)}, []string{"result"})
	for _, result := range []string{"ok", "refused", "lost"} {
		h.results.WithLabelValues(result)
	}
	w.metrics.registry.MustRegister(h.freed, h.results)
	return h.dir, nil
}

// onEvent reports whether the event needs nothing else.
func (h *hibernation) onEvent(event handler.Event) (done bool) {
	w := h.w
	switch e := event.(type) {
	case handler.Hibernation:
		h.counted = true
		h.freed.Set(float64(e.Freed))
		h.results.WithLabelValues("ok").Inc()
		w.metrics.sleeps.Inc()
		w.memory.releaseSoon()
		parent.Tell(contract.Event{Kind: contract.EventHibernated, Bytes: e.Freed})
		w.log.printf("no request for %s: the handler hibernates, and has freed %.1f MiB in %s", w.cfg.HandlerIdleTimeout, float64(e.Freed)/(1<<20), e.Took.Round(time.Millisecond))
	case handler.Resumption:
		h.freed.Set(0)
		w.metrics.wakes.WithLabelValues(wakeOK).Inc()
		w.metrics.wakeSeconds.Observe(e.Took.Seconds())
		parent.Tell(contract.Event{Kind: contract.EventResumed, Millis: e.Took.Milliseconds(), Text: e.Reason})
		w.log.printf("the handler is awake for %s; it took %s to leave hibernation", e.Reason, e.Took.Round(time.Millisecond))
	case handler.NoHibernation:
		h.results.WithLabelValues("refused").Inc()
		parent.Tell(contract.Event{Kind: contract.EventStopping, Text: e.Err.Error()})
		if e.Err.Error() != h.refusal {
			h.refusal = e.Err.Error()
			w.log.failure("warning: the handler cannot hibernate, and is stopped instead, because " + h.refusal)
		}
	case handler.Change:
		return h.onChange(e)
	default:
		return false
	}
	return true
}

func (h *hibernation) onChange(c handler.Change) (done bool) {
	switch w := h.w; {
	case c.To == handler.Serving:
		if h.counted = false; c.From == handler.Hibernated {
			w.resources.sampleNow()
			return true
		}
	case c.Cause == handler.ErrHibernatedLong:
		text := fmt.Sprintf("it has hibernated for %s (hibernate_timeout)", w.cfg.HibernateTimeout)
		parent.Tell(contract.Event{Kind: contract.EventStopping, Text: text})
		w.log.printf("stopping the handler, because %s", text)
	case errors.Is(c.Cause, hibernate.ErrKilled), c.Cause == handler.ErrEndedAtWake:
		h.freed.Set(0)
		h.results.WithLabelValues("lost").Inc()
		parent.Tell(contract.Event{Kind: contract.EventStopping, Text: c.Cause.Error()})
		w.log.failure(fmt.Sprintf("error: %v. What it had only in memory is lost, and the next request starts it anew", c.Cause))
	}
	return false
}
