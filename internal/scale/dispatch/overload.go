package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/overload"
)

// This file applies package overload to the clients' queue. The queue stays in order of arrival, so that requests time
// out at its head, and asynchronous calls keep their share of the slots. The callers hold the lock.

func (w *Waiter) isClient() bool { return !w.Async && !w.Monitor }

// whoseTurn returns who gets the slot that was found for the first request of a queue.
func (d *Dispatcher) whoseTurn(first *Waiter, now time.Time) *Waiter {
	if !first.isClient() || !d.order.NewestFirst(now, first.arrived) {
		return first
	}
	newest := d.queue.tail
	for newest.Monitor {
		newest = newest.prev
	}
	return newest
}

// noteUse records whether the slot that w releases was of use to its client.
func (d *Dispatcher) noteUse(w *Waiter, result Result, now time.Time) {
	switch {
	case !w.isClient():
	case w.Abandoned:
		waited := w.waits[forSlot] + w.waits[forResources] // a slow start is no overload
		if d.order.Abandoned(now, waited, now.Sub(w.arrived)-waited) {
			go d.registry.cfg.Log.Warn(overload.Message, "function", d.name) // the log may block
		}
	case result == ResultHandled:
		d.order.Served()
	}
}
