package apply

import (
	"context"
	"slices"
	"time"
)

// markRetryDelay is the pause after a failed write of the marks. The function is not evaluated during a write, so
// writes that time out must leave room for its scaling.
const markRetryDelay = 5 * time.Second

// unhealthyMarks is the last attempt to tell the provider which pods are unhealthy.
type unhealthyMarks struct {
	pods []string
	// retryAt is zero unless the attempt has failed.
	retryAt time.Time
}

func (m unhealthyMarks) needWrite(now time.Time, unhealthy []string) bool {
	isRetryDue := !m.retryAt.IsZero() && !now.Before(m.retryAt)
	return isRetryDue || !slices.Equal(unhealthy, m.pods)
}

// markUnhealthy tells the provider which pods are unhealthy, for reductions by a user or another autoscaler.
func (c *write) markUnhealthy(ctx context.Context) {
	err := c.protectPods(ctx)
	if err == nil {
		return
	}
	c.progress.unhealthyMarks.retryAt = c.cfg.Now().Add(markRetryDelay)
	if ctx.Err() == nil {
		c.result.MarkErr = err
	}
}
