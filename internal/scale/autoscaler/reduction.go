package autoscaler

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
	maxReductionWait = TickInterval * 3 / 4
	// Once maxSlowReads reductions have expired whose load took over slowReadTime to read, the age of the scale-down's
	// further ones counts from the end of reading. Otherwise slow pods or a slow peer would keep the replicas forever.
	maxSlowReads = 3
	slowReadTime = maxReductionAge / 4
	// expiriesBeforeWarning reductions in a row must expire before that is reported. A few are normal in a large scale-down.
	expiriesBeforeWarning = 10
)

var errTooSlow = fmt.Errorf("reading the load and preparing the write took over %v; check weir's CPU, and how fast the pods and the API server respond", maxReductionAge)

// reductionPace lets a scale-down go on in smaller steps if its reductions expire. Otherwise each attempt
// might use up its time on the deletion costs of other pods than the last.
type reductionPace struct {
	step      int // the most pods that a reduction removes, or 0 for any number
	expiries  int // in a row
	slowReads int // see maxSlowReads
}

func (p *reductionPace) limit(d *policy.Decision) {
	if d.Wanted >= d.From {
		*p = reductionPace{}
	} else if p.step > 0 && d.Replicas > 0 {
		d.Replicas = max(d.Replicas, d.From-p.step)
	}
}

// reduce removes replicas, unless the decision expires first. Then the next tick decides again.
func (a *Autoscaler) reduce(ctx context.Context, c pendingScale) {
	ref, d, pace := c.fn.Ref, c.decision, &c.t.pace
	if c.drain.remark {
		a.writeDrain(ctx, c)
	}
	if d.Replicas == 0 && !c.fn.Spec.Stopped && a.hasRequests(ref) {
		return
	}
	if d.Replicas == 0 && !a.prepareScaleToZero(ctx, c) {
		return
	}
	if err := a.protectPods(ctx, c); err != nil {
		a.reportScaleFailure(ref, "protect busy pods", err)
		return
	}
	if pace.slowReads >= maxSlowReads {
		c.began, c.readTime = c.began.Add(c.readTime), 0
	}
	if !c.fn.Spec.Stopped { // no request would change that decision
		ctx = function.WithExpiry(ctx, func() bool { return a.cfg.Now().Sub(c.began) > maxReductionAge })
	}
	if expired := a.writeReplicas(ctx, c); !expired {
		pace.expiries = 0
		return
	}
	pace.expiries++
	if c.readTime > slowReadTime {
		pace.slowReads++
	} else {
		pace.step = max(1, (d.From-d.Replicas)/2)
	}
	if pace.expiries >= expiriesBeforeWarning {
		a.reportScaleFailure(ref, "scale down", errTooSlow)
	}
}
