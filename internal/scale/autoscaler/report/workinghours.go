package report

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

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
