package report

import (
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// summaryContext adds the faults of replicas, which the policy does not know.
type summaryContext struct {
	policy.SummaryContext
	faults   faultSummary
	calls    callSummary
	sessions measure.Sessions
	problems []replicaProblem
	symptoms fleet.Symptoms
}

func summaryContextOf(c *measure.Snapshot) summaryContext {
	fn, d := c.Function, &c.Demand
	s := policy.SummaryContext{Open: d.Open, OldPod: fn.AwaitedPod, LostNodes: measure.UnreachableNodes(c.Pods), Exclusive: fn.Exclusive}
	s.MaxAdvice = fn.MaxAdvice
	if fn.Kind == function.KindProcess {
		s.OldPod, s.OldProcess = "", fn.AwaitedPod
		s.OldProcessServes = fn.AwaitedPodServes
	}
	if d.Started < d.Replicas {
		s.Failure, s.StartReason, s.Crashed = fn.StartFailure(), c.Entry.NotStartedReason(), fn.HasCrashed()
	}
	last := order.Latest(d.LastStart, d.LastEnd)
	for _, g := range c.Gateways {
		if g.Demand.LastWake.After(last) {
			last, s.NeededBy = g.Demand.LastWake, g.Demand.NeededBy
		}
		if g.Demand.Waiting > 0 && g.Demand.Awaits != "" {
			s.AwaitedDependency = g.Demand.Awaits
		}
	}
	return summaryContext{SummaryContext: s, sessions: c.Sessions}
}

// scalingSummary is the summary of the last Decision, unless the replicas were changed since, or hibernate.
func (r *Reporter) scalingSummary(ref function.Ref, d policy.Decision, s policy.SummaryContext) policy.Summary {
	if entry := r.cfg.Fleet.Get(ref); entry != nil && d.Reason != "" {
		fn := entry.Function()
		d.Started = max(d.Started, entry.StartedPodCount()) // the reader sees the present number beside it
		switch now, h := fn.Replicas, fn.Hibernation; {
		case now > 0 && now == h.Replicas:
			return policy.Summary{Headline: "hibernating until the next request", Facts: []policy.SummaryRow{{Label: "Memory freed", Text: contract.FormatFreedMemory(h.FreedBytes, h.TotalBytes)}}}
		case h.StopReason != "" && (now == d.From || now == d.Replicas):
			m := d.Summary(s)
			m.Add("Last sleep", "stopped instead of hibernating, because "+h.StopReason)
			return m
		case now == d.From, now == d.Replicas:
		case d.Replicas == 0:
			return policy.Summary{Headline: format.Replicas(now) + ", just woken"}
		default:
			return policy.Summary{Headline: format.Replicas(now) + ", just set by a user or another autoscaler"}
		}
	}
	return d.Summary(s)
}
