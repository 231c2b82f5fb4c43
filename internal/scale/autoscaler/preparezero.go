package autoscaler

import "context"

// prepareScaleToZero reports whether a function's last pod may be removed now. If callers need time to
// learn another way to the function, only a decision made after that time counts, so any request in
// between keeps the pod. The next evaluation asks again.
func (a *Autoscaler) prepareScaleToZero(ctx context.Context, c pendingScale) (mayRemoveLastPod bool) {
	if !c.fn.Spec.ReadyAtZero || a.cfg.PrepareZero == nil {
		return true
	}
	from, err := a.cfg.PrepareZero(ctx, c.fn.Ref)
	switch {
	case err == nil:
		return c.t.state.EvaluatedAt().After(from)
	case c.fn.Spec.Stopped: // its requests fail either way
		return true
	}
	a.reportScaleFailure(c.fn.Ref, "not scaled to zero", err)
	return false
}
