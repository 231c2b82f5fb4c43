package admission

import (
	"cmp"
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/limiter"
)

// maxRetryAfterSeconds is the maximum of Retry-After in seconds. Longer estimates are not reliable.
const maxRetryAfterSeconds = 5 * 60

// latencyTracker learns from the durations of ClassRegular requests: for Retry-After, and for an automatic limit.
type latencyTracker struct {
	// mean is an exponential moving average of the seconds of about 16 requests.
	mean atomic.Uint64
	auto *limiter.AutoLimit // nil for a fixed limit
	// longLived counts the slots of streams and upgraded connections, whose durations say nothing about the handler.
	longLived atomic.Int64
}

func (p *latencyTracker) observe(t *Ticket, now time.Time) {
	if t.longLived {
		p.longLived.Add(-1)
		return
	}
	d := now.Sub(t.Start)
	mean := cmp.Or(math.Float64frombits(p.mean.Load()), d.Seconds())
	p.mean.Store(math.Float64bits(mean + (d.Seconds()-mean)/16))
	if p.auto != nil {
		p.auto.Observe(d)
		if t.TimedOut {
			p.auto.ObserveTimeout()
		}
	}
}

func (p *latencyTracker) observeWait(d time.Duration) {
	if p.auto != nil {
		p.auto.ObserveWait(d)
	}
}

func (c *Controller) newAutoLimit() *limiter.AutoLimit {
	a := limiter.NewAutoLimit(c.slots[ClassRegular], c.cfg.MaxInflight)
	a.GuardTripped = func() bool {
		_, _, tripped := c.guard.Tripped()
		return tripped
	}
	a.Lasting = func() int { return int(c.pace.longLived.Load()) }
	a.Unused = func() int {
		s := c.Stats()
		return s.Waiting[CauseStart] + s.WaitingForGuard()
	}
	a.OnChange = func(change limiter.Change) {
		c.recheckWaiters()
		if c.OnLimit != nil {
			c.OnLimit(change)
		}
	}
	return a
}

// RunAutoLimit adjusts an automatic limit until ctx ends. For a fixed one, it returns at once.
func (c *Controller) RunAutoLimit(ctx context.Context) {
	if c.pace.auto != nil {
		c.pace.auto.Run(ctx)
	}
}

// RetryAfterSeconds estimates when a slot will be free, in seconds from 1 to maxRetryAfterSeconds: the mean duration of a request, or with
// a queue the time that a new request would wait.
func (c *Controller) RetryAfterSeconds() int {
	seconds := math.Float64frombits(c.pace.mean.Load())
	if c.cfg.MaxQueue > 0 {
		if s := c.Stats(); s.Limit > 0 {
			seconds *= float64(s.Waiting[CauseSlot]+1) / float64(max(1, s.Limit-int(c.pace.longLived.Load())))
		}
	}
	return int(math.Ceil(min(max(1, seconds), maxRetryAfterSeconds)))
}
