package autoscaler

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// keepHandlersAwake applies the working hours to a function that hibernates. policy.Decide cannot, because fwatchdog
// hibernates a handler by itself, and the replica stays.
func (a *Autoscaler) keepHandlersAwake(ctx context.Context, e *fleet.Entry, now time.Time) {
	fn := e.Function()
	if fn.Hibernation.After == 0 || fn.Replicas == 0 || fn.Spec.Stopped || !fn.Spec.WorkingHours.Include(now) {
		return
	}
	if fn.Hibernation.Replicas > 0 {
		a.cfg.Wake(e) // with its dependencies
		return
	}
	_ = a.cfg.Provider.Wake(ctx, fn.Ref, fn.Replicas) // it restarts the idle time, and the next tick repeats it
}

// withWorkingHours adds to m until when they last, and when the next ones begin. For a function that never sleeps, they
// can only raise the minimum.
func withWorkingHours(m policy.Summary, fn *function.Function, now time.Time) policy.Summary {
	switch spec := &fn.Spec; {
	case len(spec.WorkingHours) == 0, spec.Stopped, fn.Fixed:
	case spec.ScaleToZero:
		m.Headline += "; " + spec.WorkingHours.Describe(now)
	case spec.WorkingHours.HighestMin() > spec.Min:
		m.Headline += "; working hours " + spec.WorkingHours.DescribeTimes(now)
	}
	return m
}
