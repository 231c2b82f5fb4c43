package autoscaler

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/apply"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
)

// trackedFunction has what each of the four steps remembers of one function.
type trackedFunction struct {
	history  *measure.History
	state    policy.State
	progress apply.Progress
	status   report.Status

	// busy is true during an evaluation and its write. Only these may use the other fields, except for status.
	busy atomic.Bool
}

type evaluation struct {
	measure.Input
	tracked *trackedFunction
	began   time.Time // before any load was read
}

// evaluate measures, decides and reports. It writes in the background, so that a slow provider does not delay other
// functions, and then clears trackedFunction.busy.
func (a *Autoscaler) evaluate(ctx context.Context, ev evaluation) policy.Decision {
	t := ev.tracked
	decision, plan := a.decide(ctx, ev)
	if plan == nil {
		t.busy.Store(false)
		return decision
	}
	a.busy.Go(func() {
		defer t.busy.Store(false)
		a.reporter.RecordWrite(&t.status, a.writer.Write(ctx, plan))
	})
	return decision
}

func (a *Autoscaler) decide(ctx context.Context, ev evaluation) (policy.Decision, *apply.Plan) {
	if ev.Entry.Deleted() {
		return policy.Decision{}, nil
	}
	t, now := ev.tracked, a.cfg.Now()
	a.writer.KeepAwake(ctx, now, ev.Entry, ev.Dependents, &t.state)

	snapshot := a.meter.Read(ctx, now, ev.Input, t.history)
	spec := &snapshot.Function.Spec
	decision, scaleDown, state := policy.Decide(now, spec, t.progress.AddTo(snapshot.Demand), t.state)
	if decision.ReadAll {
		snapshot = a.meter.ReadAll(ctx, snapshot)
		decision, scaleDown, state = policy.Decide(now, spec, t.progress.AddTo(snapshot.Demand), t.state)
	}
	if ctx.Err() != nil {
		return policy.Decision{}, nil
	}
	t.history = snapshot.History()
	t.state = state

	a.reporter.Update(&t.status, snapshot, decision, scaleDown)
	return decision, t.progress.Plan(snapshot, decision, scaleDown, ev.began, a.cfg.Now())
}
