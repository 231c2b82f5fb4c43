package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/waitlist"
)

// fairQueueClient returns whose turn a request takes under a value of fair_queue. Health checks and asynchronous calls take no turns.
func (w *Waiter) fairQueueClient(key waitlist.FairQueueKey) waitlist.ClientID {
	if key == waitlist.FairQueueOff || w.Request == nil || !w.isClient() {
		return waitlist.NoClient
	}
	return w.Request.FairQueueClient(key)
}

// setFairQueue applies a value of fair_queue, also to the requests that were queued before a pod reported the value.
func (q *waitQueues) setFairQueue(key waitlist.FairQueueKey) {
	if key == q.fairQueue {
		return
	}
	q.fairQueue = key
	q.clients.ReassignClients(func(w *Waiter) waitlist.ClientID {
		w.client = w.fairQueueClient(key)
		return w.client
	})
}

// evictForFairness rejects a request of another client, so that w can wait. It reports whether a request was rejected.
func (d *Dispatcher) evictForFairness(w *Waiter, now time.Time) (evicted bool) {
	surplus := d.queues.clients.EvictionCandidate(w.client)
	if surplus != nil {
		d.failQueued(surplus, functionError(d.ref, ReasonTooManyWaiting, "too many requests are waiting already (%d), and this client has most", d.counts.waitingWithHealthChecks()), now)
	}
	return surplus != nil
}
