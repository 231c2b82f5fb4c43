package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/waitlist"
)

// fairQueueClient identifies the request's client by key, the value of fair_queue. Health checks and asynchronous calls
// have no client, and take no part in fair queuing.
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
	for list := range q.clientLists {
		list.ReassignClients(func(w *Waiter) waitlist.ClientID {
			w.client = w.fairQueueClient(key)
			return w.client
		})
	}
}

// MakeRoomFor is for an admitted request that finds no memory to wait in. It reports whether the request may go on, because it
// need not wait, or because another one was rejected in its place, as when Config.HoldRequests are waiting.
func (d *Dispatcher) MakeRoomFor(w *Waiter) (mayWait bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	return d.endpointForNewRequest(w, d.entry.Load(), now) != nil || d.evictForFairness(w, true, now)
}

// evictForFairness rejects a request of another pod or client, so that w can wait. It reports whether a request was rejected.
func (d *Dispatcher) evictForFairness(w *Waiter, hasBody bool, now time.Time) (evicted bool) {
	own := d.queues.listOf(w)
	if longest := d.queues.longestPinnedList(); w.isClient() && longest != nil && longest.Len() > own.Len()+1 {
		d.failQueued(longest.Newest(), functionError(d.ref, ReasonTooManyWaiting, "too many requests are waiting already (%d), and the replica of this session has most", d.counts.waitingWithHealthChecks()), now)
		return true
	}
	if !hasBody { // it does not yet count for its client
		return false
	}
	surplus := own.EvictionCandidate(w.client)
	if surplus != nil {
		d.failQueued(surplus, functionError(d.ref, ReasonTooManyWaiting, "too many requests are waiting already (%d), and this client has most", d.counts.waitingWithHealthChecks()), now)
	}
	return surplus != nil
}
