package dispatch

import (
	"cmp"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/overload"
	"github.com/weir-run/weir/internal/base/waitlist"
)

// Clients get a free slot before asynchronous calls, because a client waits for its response. So that
// calls also run under constant load, one in slotsPerAsyncSlot slots goes to a call, as long as calls have less
// than that part of the busy slots. Without the second condition, long calls would collect all slots.
const slotsPerAsyncSlot = 10

// slotClass says which slots a request may take.
type slotClass int

const (
	// classClient takes any slot, and may wait in a pod.
	classClient slotClass = iota
	// classAsyncCall takes a slot only while the pod has fewer requests than this gateway's own share.
	classAsyncCall
	// classPrioritizedAsyncCall is a call whose turn has come. It takes what a client would, since clients may keep a
	// pod's queue filled, but calls together never exceed this gateway's own share.
	classPrioritizedAsyncCall
	// classHealthCheck takes any slot, but does not wait in a pod, or for dependencies.
	classHealthCheck
	// classPinned is the request of a session. It treats its pod as if the function had no other.
	classPinned
)

// waitList holds requests that wait for the same slots.
type waitList struct {
	waitlist.List[*Waiter]
	listed int // how many match waitQueues.lightList
	// hadTurn is true for the list of a pod whose last slot went to a pinned request.
	hadTurn bool
}

// waitQueues holds the requests of one function that wait for a slot, and decides which list is next. It chooses no pods.
// All lists stay in order of arrival even under overload, so that requests time out at their heads. The dispatcher's
// lock guards it.
type waitQueues struct {
	running *inFlightMeter // the function's busy slots; only read

	clients, calls waitList // clients includes health checks, but no pinned requests
	// pinned has the lists of those pods for which pinned requests wait.
	pinned       []*waitList
	total        int                   // of all lists
	order        overload.AdaptiveLIFO // of clients
	fairQueue    waitlist.FairQueueKey // by which the queued clients were identified
	lastTicket   uint64
	clientsSince time.Time // when no client was last queued
	clock        waitClock
	// runningCalls is how many calls have a slot. overtaken is how many other requests have got a slot
	// while calls were queued, since the last call got one.
	runningCalls, overtaken int
	// listed is how many queued requests match lightList.
	lightList *light.List
	listed    int
}

func (q *waitQueues) init(running *inFlightMeter) {
	q.running, q.clients.Discipline, q.calls.Discipline = running, &q.order, new(overload.AdaptiveLIFO)
}

func (q *waitQueues) len() int { return q.total }

func (q *waitQueues) hasClients() bool { return q.total > q.calls.Len() }

func (q *waitQueues) listOf(w *Waiter) *waitList {
	switch {
	case w.Kind == KindAsyncCall:
		return &q.calls
	case w.pinned != nil:
		return &w.pinned.sessions.queue
	}
	return &q.clients
}

// clientLists yields all lists but that of the calls. Requests may leave the current list.
func (q *waitQueues) clientLists(yield func(*waitList) bool) {
	for _, list := range slices.Backward(q.pinned) {
		if !yield(list) {
			return
		}
	}
	yield(&q.clients)
}

// allClients yields the requests of clientLists.
func (q *waitQueues) allClients(yield func(*Waiter) bool) {
	for list := range q.clientLists {
		for w := range list.All {
			if !yield(w) {
				return
			}
		}
	}
}

// longestPinnedList returns nil if no pinned request is queued.
func (q *waitQueues) longestPinnedList() *waitList {
	if len(q.pinned) == 0 {
		return nil
	}
	return slices.MaxFunc(q.pinned, func(a, b *waitList) int { return cmp.Compare(a.Len(), b.Len()) })
}

// nextTicket returns the position of a new request in the order of arrival.
func (q *waitQueues) nextTicket() uint64 {
	q.lastTicket++
	return q.lastTicket
}

// add queues a request, and reports whether heads now yields it. cause applies only if no request is queued yet.
func (q *waitQueues) add(w *Waiter, cause waitCause, now time.Time) (isHead bool) {
	if q.len() == 0 {
		q.clock = waitClock{cause: cause, since: now}
	}
	if !q.hasClients() {
		q.clientsSince = now
	}
	q.clock.addToWaitTimes(w, -1, now)
	q.link(w)
	for head := range q.heads {
		if head == w {
			return true
		}
	}
	return false
}

func (q *waitQueues) remove(w *Waiter, now time.Time) {
	q.clock.addToWaitTimes(w, 1, now)
	q.unlink(w)
}

// repin moves a queued request to the list of another pod, or with nil to the common one. It keeps its ticket.
func (q *waitQueues) repin(w *Waiter, p *endpoint) {
	q.unlink(w)
	w.pinned = p
	q.link(w)
}

func (q *waitQueues) link(w *Waiter) {
	list := q.listOf(w)
	if w.pinned != nil && list.Len() == 0 {
		list.Discipline, q.pinned = &q.order, append(q.pinned, list)
	}
	w.entry = list.Add(w, w.client, w.ticket, w.arrived)
	q.total++
	q.countListed(w, 1)
}

func (q *waitQueues) unlink(w *Waiter) {
	list := q.listOf(w)
	list.Remove(w.entry)
	w.entry = nil
	if w.pinned != nil && list.Len() == 0 {
		q.pinned = slices.DeleteFunc(q.pinned, func(other *waitList) bool { return other == list })
	}
	q.total--
	q.countListed(w, -1)
}

func (q *waitQueues) countListed(w *Waiter, n int) {
	if w.listed {
		q.listed += n
		q.listOf(w).listed += n
	}
}

// setLightList marks the queued requests that match a list, and reports whether the list is new.
func (q *waitQueues) setLightList(list *light.List) (changed bool) {
	if list == q.lightList {
		return false
	}
	q.lightList = list
	for w := range q.allClients {
		q.countListed(w, -1)
		w.listed = w.matchesLightList(list)
		q.countListed(w, 1)
	}
	return true
}

// clientsQueuedFor returns for how long there have been queued clients.
func (q *waitQueues) clientsQueuedFor(now time.Time) time.Duration {
	if !q.hasClients() {
		return 0
	}
	return now.Sub(q.clientsSince)
}

func (q *waitQueues) classOf(w *Waiter) slotClass {
	switch {
	case w.Kind == KindHealthCheck:
		return classHealthCheck
	case w.pinned != nil:
		return classPinned
	case w.isClient():
		return classClient
	case q.isAsyncCallDue():
		return classPrioritizedAsyncCall
	}
	return classAsyncCall
}

// isAsyncCallDue reports whether the next slot belongs to an asynchronous call.
func (q *waitQueues) isAsyncCallDue() bool {
	return q.overtaken >= slotsPerAsyncSlot-1 && q.runningCalls <= q.running.n/slotsPerAsyncSlot
}

// isNext reports whether no queued request comes before w. A health check passes requests that wait for a dependency.
func (q *waitQueues) isNext(w *Waiter, awaitsDependency bool) bool {
	if w.Kind == KindHealthCheck && awaitsDependency {
		return true
	}
	return q.listOf(w).Len() == 0 && (w.Kind != KindAsyncCall || q.clients.Len() == 0)
}

// heads yields the oldest request of each list, in the order in which the lists get slots. A retry cannot use every
// slot, so the request behind a retry is a head too.
func (q *waitQueues) heads(yield func(*Waiter) bool) {
	call := q.calls.Oldest()
	if call != nil && q.isAsyncCallDue() {
		if !yield(call) {
			return
		}
		call = nil
	}
	if !q.pinnedHeads(false, yield) {
		return
	}
	for w := range q.clients.All {
		if !yield(w) {
			return
		}
		if !w.retrying {
			break
		}
	}
	if q.pinnedHeads(true, yield) && call != nil {
		yield(call)
	}
}

// pinnedHeads yields the heads of the pods' lists that have had their turn, or of the others. Each takes turns with the common
// list, so that neither one client's backlog shuts out new visitors, nor a crowd of these the sessions.
func (q *waitQueues) pinnedHeads(hadTurn bool, yield func(*Waiter) bool) (more bool) {
	for _, list := range q.pinned {
		if list.hadTurn == hadTurn && !yield(list.Oldest()) {
			return false
		}
	}
	return true
}

// fairWaiterFor returns the request that gets the slot in p that was found for head. With fair queuing or under overload,
// that may be another request of the same list.
func (q *waitQueues) fairWaiterFor(head *Waiter, p *endpoint, now time.Time) *Waiter {
	if !head.isClient() {
		return head
	}
	return q.listOf(head).Next(now, func(w *Waiter) bool { return w.isClient() && w.mayUse(p) })
}

// nextWaiterFor returns who gets a slot in p that is free for some classes, or nil if no queued request may take it.
func (q *waitQueues) nextWaiterFor(p *endpoint, freeFor func(slotClass) bool, now time.Time) *Waiter {
	for w := range q.heads {
		if w.mayUse(p) && freeFor(q.classOf(w)) {
			return q.fairWaiterFor(w, p, now)
		}
	}
	return nil
}

// recordSlotTaken counts a request that gets a slot, whether or not it was queued.
func (q *waitQueues) recordSlotTaken(w *Waiter) {
	q.listOf(w).RecordStart(w.client)
	w.endpoint.sessions.queue.hadTurn = w.pinned != nil
	switch {
	case w.Kind == KindAsyncCall:
		q.runningCalls++
		q.overtaken = 0
	case q.calls.Len() > 0:
		q.overtaken++
	}
}

// recordSlotReleased records whether a slot was of use to its client. It reports whether overload.LIFOLogMessage is to be logged.
func (q *waitQueues) recordSlotReleased(w *Waiter, result AttemptResult, now time.Time) (overloaded bool) {
	q.listOf(w).RecordEnd(w.client)
	switch {
	case w.Kind == KindAsyncCall:
		q.runningCalls--
	case w.Kind == KindHealthCheck:
	case w.Abandoned:
		waited := w.waits[waitForSlot] + w.waits[waitForResources] // a slow start is no overload
		return q.order.RecordAbandoned(now, waited, now.Sub(w.arrived)-waited, w.Answered)
	case result == ResultHandled:
		q.order.RecordServed()
	}
	return false
}

// recordCanceled records that a queued request has given up. It reports whether overload.LIFOLogMessage is to be logged.
func (q *waitQueues) recordCanceled(w *Waiter, now time.Time) (overloaded bool) {
	return w.isClient() && q.order.RecordLeftQueue(now, w.arrived)
}

// recordFailed records that err has ended the wait of a queued request.
func (q *waitQueues) recordFailed(w *Waiter, err error, now time.Time) {
	if e, ok := err.(*Error); ok && e.Reason == ReasonNoFreeSlot && w.isClient() {
		q.order.RecordTimeout(now, w.arrived)
	}
}
