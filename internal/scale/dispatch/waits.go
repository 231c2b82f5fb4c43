package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// waitCause is why the requests of a function are queued.
type waitCause int

const (
	forCapacity waitCause = iota
	forStart
	forDependency
	forResources
	forSlot
	waitCauses
)

var waitCauseNames = [waitCauses]string{
	forCapacity: contract.RejectRoom, forStart: contract.WaitStart, forDependency: "dependency", forResources: "resources", forSlot: contract.WaitSlot,
}

// waitClock sums up how long each cause has applied. All queued requests have the same cause at one time, so
// a request's waits are the difference of two readings.
type waitClock struct {
	cause  waitCause
	since  time.Time
	totals [waitCauses]time.Duration
}

func (c *waitClock) set(cause waitCause, now time.Time) {
	c.totals[c.cause] += now.Sub(c.since)
	c.cause, c.since = cause, now
}

// addTo adds the present reading to a request's waits: with the sign -1 when it is queued, and 1 when it leaves.
func (c *waitClock) addTo(w *Waiter, sign time.Duration, now time.Time) {
	c.set(c.cause, now)
	for cause, total := range c.totals {
		w.waits[cause] += sign * total
	}
}

// causeOfWait returns what the queued requests of a function wait for at present.
func causeOfWait(e *fleet.Entry, awaitsDependency bool) waitCause {
	if awaitsDependency {
		return forDependency
	}
	cause := forStart
	if e.Function().Memory.WaitingReason != "" {
		cause = forCapacity
	}
	for _, p := range e.Pods() {
		if p.State() == fleet.Started {
			if !p.Status().LacksResources {
				return forSlot
			}
			cause = forResources
		}
	}
	return cause
}

// AttemptTime returns the time since the request got its last slot.
func (w *Waiter) AttemptTime() time.Duration { return time.Since(w.assigned) }

// AddRejectedAttempt counts the time of an attempt as a wait, if the reason is one for which pods let requests wait.
func (w *Waiter) AddRejectedAttempt(reason string, d time.Duration) {
	switch reason {
	case contract.RejectQueue:
		w.waits[forSlot] += d
	case contract.RejectHandler, contract.RejectRestart:
		w.waits[forStart] += d
	case contract.RejectMemory, contract.RejectFds, contract.RejectPids, contract.RejectDisk:
		w.waits[forResources] += d
	}
}

// Waits yields how long the request has waited for each cause, over all of its attempts.
func (w *Waiter) Waits(yield func(cause string, d time.Duration) bool) {
	for cause, d := range w.waits {
		if d > 0 && !yield(waitCauseNames[cause], d) {
			return
		}
	}
}

// Waited returns the sum of Waits.
func (w *Waiter) Waited() (sum time.Duration) {
	for _, d := range w.waits {
		sum += d
	}
	return sum
}
