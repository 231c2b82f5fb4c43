package apply

import (
	"context"
	"errors"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// drainPlan is a policy.ScaleDown with what tells whether it must be written.
type drainPlan struct {
	policy.ScaleDown
	// remark is true if the marks have to change. sessions are the sorted names of the pods with sessions.
	remark   bool
	sessions []string
}

// drainState is the result of writing the last drainPlan.
type drainState struct {
	drained, sessions []string
	// forbidden: weir may not mark pods, so a reduction waits for a moment without calls.
	forbidden bool
}

// writeDrain takes the steps of a scale-down that precede the change of replicas, or undoes them.
func (c *write) writeDrain(ctx context.Context) {
	ref := c.fn.Ref
	var err error
	if c.cfg.DrainPods != nil {
		err = c.cfg.DrainPods(ctx, ref, c.drain.Draining)
	}
	err = errors.Join(err, c.protectPods(ctx))
	c.progress.drain.forbidden = errors.Is(err, function.ErrForbidden)
	if err == nil {
		c.progress.drain.drained, c.progress.drain.sessions = c.drain.Drained, c.drain.sessions
	} else if ctx.Err() == nil {
		c.fail("mark the pods that drain", err)
	}
}
