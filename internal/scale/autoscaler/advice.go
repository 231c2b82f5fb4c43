package autoscaler

import (
	"fmt"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// adviseOnMaxReplicas warns the owner of a local function, once, that its load needs more replicas than it may have. It
// also warns if only a busy program keeps the function awake, once in each period without requests.
func (c *demandCollector) adviseOnMaxReplicas(d policy.Decision) {
	warn := func(reason, message string) {
		c.a.cfg.Provider.Event(c.fn.Ref, function.Event{Warning: true, Reason: reason, Message: message})
	}
	if c.fn.MaxAdvice != "" && !c.t.maxReported && d.Started > 0 && d.Max == 1 && d.ReplicasForCurrentLoad() > 1 {
		c.t.maxReported = true
		warn("MaxReached", "requests may have to wait, because only one copy of the server runs. "+c.fn.MaxAdvice)
	}
	if d.BusyReason == "" || d.IdleAfter == 0 {
		return
	}
	last := order.Latest(c.demand.LastStart, c.demand.LastEnd)
	for _, p := range c.pods {
		last = order.Latest(last, p.Info().Created)
	}
	if last.After(c.t.workReportedAt) && c.now.Sub(last) >= d.IdleAfter {
		c.t.workReportedAt = c.now
		warn("KeptAwake", fmt.Sprintf("no new request for %s, but the program is busy. %s", d.IdleAfter, c.awakeReasons().explainBusy(d)))
	}
}
