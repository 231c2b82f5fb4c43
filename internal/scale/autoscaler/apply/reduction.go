package apply

import (
	"context"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

const (
	// maxReductionAge is how long after the start of its tick a reduction may be sent. An idle pod can get a request at any time.
	maxReductionAge = 2 * time.Second
	// maxReductionWait is how long after the start of its tick a reduction waits for others. It ends before the
	// next tick, so that this evaluates the function again.
	maxReductionWait = policy.TickInterval * 3 / 4
	// Once maxSlowReads reductions have expired whose load took over slowReadTime to read, the age of the scale-down's
	// further ones counts from the end of reading. Otherwise slow pods or a slow peer would keep the replicas forever.
	maxSlowReads = 3
	slowReadTime = maxReductionAge / 4
	// Once maxSlowWrites reductions by a single pod have expired in a row, smaller steps cannot help, and the writes to pods no longer
	// count toward the age. Otherwise a slow admission webhook would keep the replicas of a busy function forever.
	// A reduction to zero needs no such exception, because the costs of idle pods do not change.
	maxSlowWrites = 3
	// expiriesBeforeWarning reductions in a row must expire before that is reported. A few are normal in a large scale-down.
	expiriesBeforeWarning = 10
)

var errTooSlow = fmt.Errorf("reading the load and preparing the write took over %v; check weir's CPU, and how fast the pods and the API server respond", maxReductionAge)

// reductionPace lets a scale-down go on in smaller steps if its reductions expire. Otherwise each attempt
// might use up its time on the deletion costs of other pods than the last.
type reductionPace struct {
	step       int // the most pods that a reduction removes, or 0 for any number
	expiries   int // in a row
	slowReads  int // see maxSlowReads
	slowWrites int // see maxSlowWrites
}

// observe begins anew once no reduction is wanted.
func (p *reductionPace) observe(d policy.Decision) {
	if d.Wanted >= d.From {
		*p = reductionPace{}
	}
}

func (p *reductionPace) halveStep(removed int) { p.step = max(1, removed/2) }

// recordSent doubles the step if there was time for that, so that a short delay does not slow the whole scale-down.
func (p *reductionPace) recordSent(removed int, age time.Duration) {
	p.expiries = 0
	if p.slowWrites < maxSlowWrites {
		p.slowWrites = 0
	}
	if removed == p.step && age < maxReductionAge/2 {
		p.step *= 2
	}
}

func (p *reductionPace) recordExpiry(removed int, readTime time.Duration) {
	p.expiries++
	if readTime > slowReadTime {
		p.slowReads++
		return
	}
	p.halveStep(removed)
	if removed == 1 {
		p.slowWrites++
	}
}

// reduce removes replicas, unless the decision expires first. Then the next tick decides again.
func (c *write) reduce(ctx context.Context) {
	ref, d, pace := c.fn.Ref, c.decision, &c.progress.pace
	removed, writesBegan := d.From-d.Replicas, c.cfg.Now()
	if c.drain.remark {
		c.writeDrain(ctx)
	}
	// A request that arrives at another gateway at this moment is retried, and wakes the function again.
	if d.Replicas == 0 && !c.fn.Spec.Stopped && c.cfg.HasRequests(ref) {
		return
	}
	if d.Replicas == 0 && !c.prepareScaleToZero(ctx) {
		return
	}
	if err := c.protectPods(ctx); err != nil {
		if ctx.Err() != nil {
			pace.halveStep(removed)
		}
		c.fail("protect busy pods", err)
		return
	}
	if pace.slowWrites >= maxSlowWrites && d.Replicas > 0 {
		c.began = c.began.Add(c.cfg.Now().Sub(writesBegan))
	}
	if pace.slowReads >= maxSlowReads {
		c.began, c.readTime = c.began.Add(c.readTime), 0
	}
	if !c.fn.Spec.Stopped { // no request would change that decision
		ctx = function.WithExpiry(ctx, func() bool { return c.cfg.Now().Sub(c.began) > maxReductionAge })
	}
	age := c.cfg.Now().Sub(c.began)
	if expired := c.writeReplicas(ctx); !expired {
		pace.recordSent(removed, age)
		return
	}
	pace.recordExpiry(removed, c.readTime)
	if pace.expiries >= expiriesBeforeWarning {
		c.fail("scale down", errTooSlow)
	}
}

// prepareScaleToZero reports whether a function's last pod may be removed now. If callers need time to
// learn another way to the function, only a decision made after that time counts, so any request in
// between keeps the pod. The next evaluation asks again.
func (c *write) prepareScaleToZero(ctx context.Context) (mayRemoveLastPod bool) {
	if !c.fn.Spec.ReadyAtZero || c.cfg.PrepareZero == nil {
		return true
	}
	from, err := c.cfg.PrepareZero(ctx, c.fn.Ref)
	switch {
	case err == nil:
		return c.measuredAt.After(from)
	case c.fn.Spec.Stopped: // its requests fail either way
		return true
	}
	c.fail("not scaled to zero", err)
	return false
}
