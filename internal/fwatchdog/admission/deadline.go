package admission

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// Timeout is a limit on waiting, with the name of its setting or header.
type Timeout struct {
	Name  string
	Value time.Duration
}

const (
	// maxHold limits the wait for the guard if the user has not asked for a queue.
	maxHold = 30 * time.Second
	// maxGatewayHold applies to a request that a gateway can send to another pod.
	maxGatewayHold = 5 * time.Second
)

// deadline returns until when t may wait for what it lacks, or zero, and the limit that ends then. stalled is the part of
// its wait in which the handler could not start. That part counts only towards the limits of the caller.
func (c *Config) deadline(t *Ticket, p progress, stalled time.Duration) (deadline time.Time, first Timeout) {
	limit := func(from time.Time, timeout Timeout) {
		if end := from.Add(timeout.Value); timeout.Value > 0 && (deadline.IsZero() || end.Before(deadline)) {
			deadline, first = end, timeout
		}
	}
	queue := Timeout{"queue_timeout", c.QueueTimeout}
	switch {
	case p.lacks == Slot:
		limit(t.Arrival.Add(stalled), queue)
		limit(t.Arrival, Timeout{contract.HeaderHandBack, headerDuration(t.request, contract.HeaderHandBack)})
	case p.lacks != Start:
		limit(t.Arrival.Add(max(stalled, p.waited[Start]+t.Waits.For(Start))), queue)
		limit(p.since.Add(-sumOfResources(p.waited)), Timeout{Value: c.longestHold(t.request)})
	case t.Class == Probe:
		limit(p.since, c.ProbeStartTimeout)
	case t.AsyncTime > 0:
		limit(p.since.Add(stalled), c.AsyncStartTimeout)
	default:
		limit(p.since.Add(stalled), c.StartTimeout)
	}
	limit(t.Arrival, Timeout{contract.HeaderTimeout, t.Timeout})
	limit(t.Arrival, Timeout{"WEIR_ASYNC_MAX_TIME", t.AsyncTime})
	return deadline, first
}

// longestHold returns how long r may wait for the guard, or 0 if only queue_timeout applies.
func (c *Config) longestHold(r *http.Request) time.Duration {
	movable := r.Header[contract.HeaderStartTime] != nil && 0 <= r.ContentLength && r.ContentLength <= contract.StreamWindow
	switch {
	case movable && (c.MaxQueue == 0 || r.Header[contract.HeaderHandBack] != nil):
		return maxGatewayHold
	case c.MaxQueue == 0:
		return maxHold
	}
	return 0
}
