package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/waitlist"
)

// clientBy returns whose turn a request takes under a value of fair_queue. Health checks and asynchronous calls take no turns.
func (w *Waiter) clientBy(key waitlist.Key) waitlist.Client {
	if key == waitlist.Off || w.Request == nil || !w.isClient() {
		return waitlist.NoClient
	}
	return w.Request.Client(key)
}

// setFairQueue applies a value of fair_queue, also to the requests that were queued before a pod reported the value.
func (q *queues) setFairQueue(key waitlist.Key) {
	if key == q.fairQueue {
		return
	}
	q.fairQueue = key
	q.clients.ReassignClients(func(w *Waiter) waitlist.Client {
		w.client = w.clientBy(key)
		return w.client
	})
}

// evictForFairness rejects a request of another client, so that w can wait. It reports whether a request was rejected.
func (d *Dispatcher) evictForFairness(w *Waiter, now time.Time) bool {
	surplus := d.queues.clients.ToEvict(w.client)
	if surplus != nil {
		d.failQueued(surplus, functionError(d.ref, ReasonHoldRequests, "too many requests are waiting already (%d), and this client has most", d.counts.waitingTotal()), now)
	}
	return surplus != nil
}
