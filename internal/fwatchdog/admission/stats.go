package admission

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// Stats is a consistent snapshot of a Controller.
type Stats struct {
	// Limit is the number of slots, or 0. InFlight requests have one.
	Limit, InFlight int
	// LastStart is when a request last got a slot, and LastUse the same with Light requests.
	LastStart, LastUse time.Time
	// Probes and Light requests have slots of their own.
	Probes, Light int
	// Waiting counts ClassRegular requests by what they lack. Those that lack anything but a slot have their slot.
	Waiting [NumCauses]int
	// AnyWaiting includes the other classes.
	AnyWaiting bool
	// These are the integrals of InFlight and Waiting.
	InFlightSeconds float64
	WaitingSeconds  [NumCauses]float64
	// WaitingBytes is the memory for the long bodies of waiting requests.
	WaitingBytes int64
}

// Stats returns the current counts.
func (c *Controller) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting.accumulateWaitTime(time.Now())
	s, light := c.slots[ClassRegular].Stats(), c.slots[ClassLight].Stats()
	lastUse := slices.MaxFunc([]time.Time{s.LastStart, light.LastStart}, time.Time.Compare)
	return Stats{
		Limit: c.Limit(), InFlight: s.Running, InFlightSeconds: s.RunningSeconds, LastStart: s.LastStart, Probes: c.slots[ClassProbe].Running(),
		Light: light.Running, LastUse: lastUse, AnyWaiting: c.waiting.count != [NumCauses]int{},
		Waiting: c.waiting.load, WaitingSeconds: c.waiting.seconds, WaitingBytes: c.bodies.bytes.Load(),
	}
}

// Limit returns the number of slots, or 0 if there is no limit.
func (c *Controller) Limit() int { return c.slots[ClassRegular].Limit() }

// Full reports whether no slot is free.
func (s Stats) Full() bool { return s.Limit > 0 && s.InFlight >= s.Limit }

// WaitingForGuard returns the number of requests that wait for the guard.
func (s Stats) WaitingForGuard() int { return sumResourceCauses(s.Waiting) }

// RunningOrWaiting returns the number of requests that run or wait, without probes.
func (s Stats) RunningOrWaiting() int { return s.InFlight + s.Light + s.Waiting[CauseSlot] }

// SlotsInUse returns the number of requests that have a slot of any class.
func (s Stats) SlotsInUse() int { return s.InFlight + s.Light + s.Probes }

// guardWaitUnreadyThreshold is when a wait for the guard makes the pod unready.
const guardWaitUnreadyThreshold = time.Second

// Ready returns 200 if another request would run, or with a queue, if at most ready_queue requests are waiting. The reason
// of a 503 begins with the name of a resource, which gateways evaluate.
func (c *Controller) Ready() (status int, reason string) {
	c.guard.SampleIfStale()
	s := c.Stats()
	switch reason := cmp.Or(c.guard.Gate.UnreadyReason(s.Full() && c.cfg.MaxQueue > 0), c.guardUnreadyReason()); {
	case reason != "":
		return http.StatusServiceUnavailable, reason
	case c.cfg.MaxQueue > 0 && s.Waiting[CauseSlot] > c.cfg.ReadyQueue:
		return http.StatusTooManyRequests, fmt.Sprintf("%d requests wait, ready_queue is %d", s.Waiting[CauseSlot], c.cfg.ReadyQueue)
	case c.cfg.MaxQueue == 0 && s.Full():
		return http.StatusTooManyRequests, "max_inflight reached"
	}
	return http.StatusOK, "ready"
}

// guardUnreadyReason returns why the pod is not ready if a request has waited guardWaitUnreadyThreshold for the guard, and otherwise "".
func (c *Controller) guardUnreadyReason() (reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for w := range c.waiting.withSlot.InServiceOrder(time.Now()) {
		if w.lacks != CauseStart && time.Since(w.since)+sumResourceCauses(w.waited) >= guardWaitUnreadyThreshold {
			return w.lacks.String() + ": requests are held back"
		}
	}
	return ""
}
