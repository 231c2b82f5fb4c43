package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Waiter is a request that waits for a slot in a pod, and later has it. While the
// request is queued, only the dispatcher may use the fields, otherwise only the
// goroutine of the request.
type Waiter struct {
	// These are set before Admit.

	// Request says whether a list of light requests has it. It may be nil.
	Request interface{ IsIn(light.List) bool }
	// Port is the port of the pod that the request is for, 0 for that of the function.
	Port int
	// Monitor: the request takes a slot like others, but is no demand and wakes nothing. It does not wait
	// for a start.
	Monitor bool
	// Impatient: Wait returns ErrStarting if the function still starts after patience.
	Impatient bool
	// Async: the request is an asynchronous call. It gets only slots of this
	// gateway's own share of a pod. OnPlaced, which may be nil, is called with
	// whether the request has a slot, while the dispatcher is locked.
	Async    bool
	OnPlaced func(bool)

	// Abandoned is set before Release if the client has left before the end of a response that has one.
	Abandoned bool

	// ticket is the request's position in the order of arrival.
	ticket  uint64
	arrived time.Time
	hold    time.Duration // the function's hold time at that moment
	// endpoint has the assigned slot; pod and to are those of the endpoint. to is nil if
	// the pod's address is invalid. err is why no slot was assigned.
	endpoint *endpoint
	pod      *fleet.Pod
	to       *Destination
	err      error
	// coldStart: the request arrived when no pod had started, and has had no response.
	coldStart bool
	// waits is valid while the request is not queued; see waitClock.
	waits [waitCauses]time.Duration
	// assigned is when the request got its present or last slot.
	assigned time.Time
	// overflowed: the request went to a pod's queue because the gateway could not hold it any longer.
	overflowed bool
	// See light.go for listed and light. waitsLight: the request is counted in lightCounts.waiting.
	listed, light, waitsLight bool
	// willConnect is set by WillConnect, connection by Connect.
	willConnect bool
	connection  *Connection

	waiting, queued bool // counted in dispatcher.waiting; in a waitList
	// ready receives a value when endpoint or err was set.
	ready      chan struct{}
	prev, next *Waiter
}

func (w *Waiter) notifyPlaced(placed bool) {
	if w.OnPlaced != nil {
		w.OnPlaced(placed)
	}
}

// HasSlot reports whether the request has a slot, which it must release.
func (w *Waiter) HasSlot() bool { return w.endpoint != nil }

// Connected reports whether the request has become a Connection.
func (w *Waiter) Connected() bool { return w.connection != nil }

// Pod returns the pod of the request's present or last slot.
func (w *Waiter) Pod() *fleet.Pod { return w.pod }

// Destination returns where the request is sent, or nil if the pod's address is invalid.
func (w *Waiter) Destination() *Destination { return w.to }

// Deadline returns when the request stops waiting.
func (w *Waiter) Deadline() time.Time { return w.arrived.Add(w.hold) }

// waitList is a queue of requests in the order of their tickets.
type waitList struct {
	head, tail *Waiter
	n          int
}

// insert adds a request and reports whether it is now the first. A new request
// belongs near the end, one that a pod rejected near the start, so the search
// proceeds from both ends.
func (q *waitList) insert(w *Waiter) (first bool) {
	after, before := q.tail, q.head
	for after != nil && after.ticket > w.ticket && before.ticket < w.ticket {
		after, before = after.prev, before.next
	}
	switch {
	case after == nil || after.ticket < w.ticket:
		before = nil
		if after != nil {
			before = after.next
		}
	default:
		after = before.prev
	}
	w.prev, w.next = after, before
	if after == nil {
		q.head = w
	} else {
		after.next = w
	}
	if before == nil {
		q.tail = w
	} else {
		before.prev = w
	}
	q.n++
	return after == nil
}

func (q *waitList) remove(w *Waiter) {
	if w.prev == nil {
		q.head = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		q.tail = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next = nil, nil
	q.n--
}
