package report

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// adviceLog has the advice that was given: whether on the maximum, and when last on a busy program.
type adviceLog struct {
	maxReported    bool
	workReportedAt time.Time
}

// advise warns the owner of a function with MaxAdvice, once, that its load needs more replicas than it may have. It
// also warns if only a busy program keeps the function awake, once in each period without requests.
func (l *adviceLog) advise(provider Provider, c *measure.Snapshot, d policy.Decision, awake awakeReasons) {
	warn := func(reason, message string) {
		provider.Event(c.Function.Ref, function.Event{Warning: true, Reason: reason, Message: message})
	}
	if c.Function.MaxAdvice != "" && !l.maxReported && d.Started > 0 && d.ReplicasForCurrentLoad() > d.Max {
		l.maxReported = true
		copies := "one copy of the server runs"
		if d.Max > 1 {
			copies = fmt.Sprintf("%d copies of the server run", d.Max)
		}
		warn("MaxReached", "requests may have to wait, because only "+copies+". "+c.Function.MaxAdvice)
	}
	if d.BusyReason == "" || d.IdleAfter == 0 {
		return
	}
	last := order.Latest(c.Demand.LastStart, c.Demand.LastEnd)
	for _, p := range c.Pods {
		last = order.Latest(last, p.Info().Created)
	}
	if last.After(l.workReportedAt) && c.Now.Sub(last) >= d.IdleAfter {
		l.workReportedAt = c.Now
		warn("KeptAwake", fmt.Sprintf("no new request for %s, but the program is busy. %s", d.IdleAfter, awake.explainBusy(d)))
	}
}
