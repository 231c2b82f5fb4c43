package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// waitCause is why the requests of a function are queued.
type waitCause int

const (
	waitForCapacity waitCause = iota
	waitForStart
	waitForDependency
	waitForResources
	waitForSlot
	numWaitCauses
)

var waitCauseNames = [numWaitCauses]string{
	waitForCapacity: contract.RejectNoCapacity, waitForStart: contract.WaitCauseStart, waitForDependency: "dependency", waitForResources: "resources", waitForSlot: contract.WaitCauseSlot,
}

// waitClock sums up how long each cause has applied. All queued requests have the same cause at one time, so
// a request's waits are the difference of two readings.
type waitClock struct {
	cause  waitCause
	since  time.Time
	totals [numWaitCauses]time.Duration
}

func (c *waitClock) switchCause(cause waitCause, now time.Time) {
	c.totals[c.cause] += now.Sub(c.since)
	c.cause, c.since = cause, now
}

// addToWaitTimes adds the present reading to a request's waits: with the sign -1 when it is queued, and 1 when it leaves.
func (c *waitClock) addToWaitTimes(w *Waiter, sign time.Duration, now time.Time) {
	c.switchCause(c.cause, now)
	for cause, total := range c.totals {
		w.waits[cause] += sign * total
	}
}

// causeOfWait returns what the queued requests of a function wait for at present.
func causeOfWait(e *fleet.Entry, awaitsDependency bool) waitCause {
	if awaitsDependency {
		return waitForDependency
	}
	cause := waitForStart
	if e.Function().Memory.WaitingReason != "" {
		cause = waitForCapacity
	}
	for _, p := range e.Pods() {
		if p.State() == fleet.PodStarted {
			if !p.Status().LacksResources {
				return waitForSlot
			}
			cause = waitForResources
		}
	}
	return cause
}

// AttemptTime returns the time since the request got its last slot.
func (w *Waiter) AttemptTime() time.Duration { return time.Since(w.assigned) }

// AddRejectedAttempt counts the time of an attempt as a wait, if the reason is one for which pods let requests wait.
func (w *Waiter) AddRejectedAttempt(reason string, d time.Duration) {
	switch {
	case reason == contract.RejectQueue:
		w.waits[waitForSlot] += d
	case reason == contract.RejectHandlerDown, reason == contract.RejectRestart:
		w.waits[waitForStart] += d
	case contract.IsResource(reason):
		w.waits[waitForResources] += d
	}
}

// WaitTimesByCause yields how long the request has waited for each cause, over all of its attempts.
func (w *Waiter) WaitTimesByCause(yield func(cause string, d time.Duration) bool) {
	for cause, d := range w.waits {
		if d > 0 && !yield(waitCauseNames[cause], d) {
			return
		}
	}
}

// TotalWaitTime returns the sum of WaitTimesByCause.
func (w *Waiter) TotalWaitTime() (sum time.Duration) {
	for _, d := range w.waits {
		sum += d
	}
	return sum
}
