package dispatch

// Clients get a free slot before asynchronous calls, because somebody waits for their response. So that
// calls also run under constant load, one in callShare slots goes to a call, as long as calls have less
// than that part of the busy slots. Without the second condition, long calls would collect all slots.
const callShare = 10

// class says which slots a request may take.
type class int

const (
	// classClient takes any slot, and may wait in a pod.
	classClient class = iota
	// classCall takes a slot only while the pod has fewer requests than this gateway's own share.
	classCall
	// classDueCall is a call whose turn has come. It takes what a client would, since clients may keep a
	// pod's queue filled, but calls together never exceed this gateway's own share.
	classDueCall
	// classMonitor takes any slot, but does not wait in a pod, or for dependencies.
	classMonitor
)

func (d *Dispatcher) classOf(w *Waiter) class {
	switch {
	case w.Monitor:
		return classMonitor
	case !w.Async:
		return classClient
	case d.callIsDue():
		return classDueCall
	}
	return classCall
}

// callIsDue reports whether the next slot belongs to an asynchronous call.
func (d *Dispatcher) callIsDue() bool {
	return d.overtaken >= callShare-1 && d.calls <= d.running.n/callShare
}

// countTurn counts a request that gets a slot.
func (d *Dispatcher) countTurn(w *Waiter) {
	switch {
	case w.Async:
		d.overtaken = 0
	case d.asyncQueue.n > 0:
		d.overtaken++
	}
}

func (d *Dispatcher) queueOf(w *Waiter) *waitList {
	if w.Async {
		return &d.asyncQueue
	}
	return &d.queue
}

// queued returns the length of both queues.
func (d *Dispatcher) queued() int { return d.queue.n + d.asyncQueue.n }

// isNext reports whether no queued request comes before w.
func (d *Dispatcher) isNext(w *Waiter) bool {
	if w.Monitor && d.awaitsDependency() {
		return true // the others do not wait for a slot
	}
	return d.queue.n == 0 && (!w.Async || d.asyncQueue.n == 0)
}

// firstWaiters returns the first request of each queue, in the order in which they get slots.
func (d *Dispatcher) firstWaiters() (first, second *Waiter) {
	first, second = d.queue.head, d.asyncQueue.head
	if first == nil || second != nil && d.callIsDue() {
		first, second = second, first
	}
	return first, second
}

// nextFor returns the queued request that is to get a slot of the endpoint, or
// nil if the endpoint has no free slot or no request is queued.
func (d *Dispatcher) nextFor(p *endpoint, c *criteria) *Waiter {
	first, second := d.firstWaiters()
	for _, w := range []*Waiter{first, second} {
		if w == nil {
			continue
		}
		c.class = d.classOf(w)
		if d.endpoints.availability(p, c) != unavailable {
			return d.whoseTurn(w, c.now)
		}
	}
	return nil
}
