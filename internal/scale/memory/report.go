package memory

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// noticeTime is how long Notice remembers that work was held back.
	noticeTime  = 15 * time.Second
	logInterval = time.Minute
)

// work is what has been held back. Users see it as a label of weir_memory_holds_total.
type work int

const (
	unreported work = iota // the work goes on, only more slowly, or other work reports the shortage
	workRequest
	workSubmission
	workCall
	workResponse
	workCallback
	workWrite
	works
)

var workLabels = map[work]string{
	workRequest: "request", workSubmission: "submission", workCall: "call", workResponse: "response", workCallback: "callback", workWrite: "write",
}

// Notice says that work has just been held back, and what to do. It is empty otherwise.
func (b *Budget) Notice() string {
	if at := b.heldAt.Load(); at == nil || time.Since(*at) > noticeTime {
		return ""
	}
	return fmt.Sprintf("weir's own memory is short, so calls wait and new requests may get 503: %s (now %d MiB)", b.Remedy(), b.limitToRaise()>>20)
}

// Remedy says how the owner gives weir more memory.
func (b *Budget) Remedy() string {
	if b.isLimitedByGo() {
		return "raise or remove GOMEMLIMIT in weir's environment"
	}
	return b.HardLimitRemedy()
}

// HardLimitRemedy says how the owner raises the HardLimit.
func (b *Budget) HardLimitRemedy() string { return b.cfg.Remedy }

// limitToRaise returns the value that the Remedy is about.
func (b *Budget) limitToRaise() int64 {
	if b.isLimitedByGo() {
		return b.cfg.GoLimit
	}
	return b.Limit()
}

func (b *Budget) isLimitedByGo() bool { return b.Limit() < b.HardLimit() }

// reporter turns new holds into the Notice and a line in the log.
type reporter struct {
	budget   *Budget
	holds    int64
	loggedAt time.Time
}

func (r *reporter) update(now time.Time) (hasNewHolds bool) {
	b, before := r.budget, r.holds
	r.holds = 0
	for k := range b.holds {
		r.holds += b.holds[k].Load()
	}
	if r.holds == before {
		return false
	}
	b.heldAt.Store(&now)
	if now.Sub(r.loggedAt) >= logInterval {
		r.loggedAt = now
		b.cfg.Log.Warn(b.Notice())
	}
	return true
}

// Metrics returns the collectors for /metrics.
func (b *Budget) Metrics() []prometheus.Collector {
	gauge := func(name, help string, value func(*measurement) int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value(b.measured.Load())) })
	}
	all := []prometheus.Collector{
		gauge("weir_memory_budget_bytes", "Memory that weir has for requests and calls, or 0 if its limit is unknown.", func(m *measurement) int64 { return min(m.size, m.Limit) }),
		gauge("weir_memory_reserved_bytes", "The part of the memory budget that requests and calls hold.", b.reserved),
	}
	for w, label := range workLabels {
		all = append(all, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "weir_memory_holds_total", Help: "Times that work has found no room in weir's own memory.", ConstLabels: prometheus.Labels{"work": label},
		}, func() float64 { return float64(b.holds[w].Load()) }))
	}
	return all
}
