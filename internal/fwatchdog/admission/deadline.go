package admission

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// WaitTimeout is a limit on waiting, with the name of its setting or header.
type WaitTimeout struct {
	Name  string
	Value time.Duration
}

const (
	// maxGuardWait limits the wait for the guard if the user has not asked for a queue.
	maxGuardWait = 30 * time.Second
	// maxGatewayGuardWait applies to a request that a gateway can send to another pod.
	maxGatewayGuardWait = 5 * time.Second
)

// waitDeadline returns until when t may wait for what it lacks, or zero, and the limit that ends then. stalled is the part of
// its wait in which the handler could not start. That part counts only towards the limits of the caller.
func (c *Config) waitDeadline(t *Ticket, p waitState, stalled time.Duration) (deadline time.Time, first WaitTimeout) {
	limit := func(from time.Time, timeout WaitTimeout) {
		if end := from.Add(timeout.Value); timeout.Value > 0 && (deadline.IsZero() || end.Before(deadline)) {
			deadline, first = end, timeout
		}
	}
	queue := WaitTimeout{"queue_timeout", c.QueueTimeout}
	switch {
	case p.lacks == CauseSlot:
		limit(t.Arrival.Add(stalled), queue)
		limit(t.Arrival, WaitTimeout{contract.HeaderRequeue, headerDuration(t.request, contract.HeaderRequeue)})
	case p.lacks != CauseStart:
		limit(t.Arrival.Add(max(stalled, p.waited[CauseStart]+t.Waits.For(CauseStart))), queue)
		limit(p.since.Add(-sumResourceCauses(p.waited)), WaitTimeout{Value: c.guardWaitLimit(t.request)})
	case t.Class == ClassProbe:
		limit(p.since, c.ProbeStartTimeout)
	case t.AsyncTime > 0:
		limit(p.since.Add(stalled), c.AsyncStartTimeout)
	default:
		limit(p.since.Add(stalled), c.StartTimeout)
	}
	limit(t.Arrival, WaitTimeout{contract.HeaderTimeout, t.Timeout})
	limit(t.Arrival, WaitTimeout{"WEIR_ASYNC_MAX_TIME", t.AsyncTime})
	return deadline, first
}

// guardWaitLimit returns how long r may wait for the guard, or 0 if only queue_timeout applies.
func (c *Config) guardWaitLimit(r *http.Request) time.Duration {
	movable := r.Header[contract.HeaderStartTime] != nil && 0 <= r.ContentLength && r.ContentLength <= contract.StreamWindowSize
	switch {
	case movable && (c.MaxQueue == 0 || r.Header[contract.HeaderRequeue] != nil):
		return maxGatewayGuardWait
	case c.MaxQueue == 0:
		return maxGuardWait
	}
	return 0
}
