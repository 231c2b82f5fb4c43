package apply

import (
	"context"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Progress is what has been written for one function. Only one evaluation or Write may use it at a time.
type Progress struct {
	drain          drainState
	pace           reductionPace
	costs          map[string]int // that the provider was last told of
	unhealthyMarks unhealthyMarks
}

// AddTo returns a demand that also says how far a scale-down has got.
func (p *Progress) AddTo(d policy.Demand) *policy.Demand {
	d.Pods.Drained = p.drain.drained
	d.Pods.CannotMark = p.drain.forbidden
	d.Pods.MaxStep = p.pace.step
	return &d
}

// Plan is a decision to be written.
type Plan struct {
	fn       *function.Function
	progress *Progress
	decision policy.Decision
	drain    drainPlan
	step     func(*write, context.Context)

	began      time.Time     // before any load was read
	measuredAt time.Time     // Snapshot.Now
	readTime   time.Duration // from began until the decision
}

// Plan returns nil if nothing has to be written. The evaluation has lasted from began until now.
func (p *Progress) Plan(s *measure.Snapshot, d policy.Decision, down policy.ScaleDown, began, now time.Time) *Plan {
	p.pace.observe(d)
	isMarkWrong := func(pod *fleet.Pod) bool {
		return pod.Info().Draining != slices.Contains(down.Draining, pod.Info().Name)
	}
	drain := drainPlan{ScaleDown: down, remark: slices.ContainsFunc(s.Replicas(), isMarkWrong), sessions: s.Sessions.Pods()}
	var step func(*write, context.Context)
	switch {
	case d.Replicas > d.From:
		step = (*write).increase
	case d.Replicas < d.From:
		step = (*write).reduce
	case drain.remark, !slices.Equal(drain.Drained, p.drain.drained), !slices.Equal(drain.sessions, p.drain.sessions):
		step = (*write).writeDrain
	case p.unhealthyMarks.needWrite(s.Now, s.Unhealthy):
		p.unhealthyMarks = unhealthyMarks{pods: s.Unhealthy}
		step = (*write).markUnhealthy
	default:
		return nil
	}
	drain.Costs = p.stableCosts(s, drain.Costs, d.From-d.Replicas)
	return &Plan{fn: s.Function, progress: p, decision: d, drain: drain, step: step, began: began, measuredAt: s.Now, readTime: now.Sub(began)}
}
