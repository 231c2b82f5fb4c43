package waitlist

import (
	"container/heap"
	"container/list"
)

// maxOvertakes is by how many the starts that pass the oldest request may outnumber the starts of the oldest request. It is
// enough for the requests of a page. Beyond it, every second slot goes to the oldest request, because many clients may
// be one that changes its identity, and one client may be a proxy with many users.
const maxOvertakes = 16

// clientState exists only while the client has a request that waits or runs.
type clientState struct {
	client  ClientID
	running int
	waiting list.List // of entries, by ticket
	// These are valid while a request waits.
	inRotation *list.Element
	heapIndex  int
}

// clientHeap is a heap whose first client has the most waiting requests.
type clientHeap []*clientState

func (h *clientHeap) Len() int           { return len(*h) }
func (h *clientHeap) Less(i, j int) bool { return (*h)[i].waiting.Len() > (*h)[j].waiting.Len() }

func (h *clientHeap) Swap(i, j int) {
	s := *h
	s[i], s[j] = s[j], s[i]
	s[i].heapIndex, s[j].heapIndex = i, j
}

func (h *clientHeap) Push(v any) {
	a := v.(*clientState)
	a.heapIndex, *h = len(*h), append(*h, a)
}

func (h *clientHeap) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return a
}

func (l *List[T]) ensureClientState(c ClientID) *clientState {
	if l.clients == nil {
		l.clients = map[ClientID]*clientState{}
	}
	if l.clients[c] == nil {
		l.clients[c] = &clientState{client: c}
	}
	return l.clients[c]
}

func (l *List[T]) removeClientIfUnused(a *clientState) {
	if a.running == 0 && a.waiting.Len() == 0 {
		delete(l.clients, a.client)
	}
}

// addToClient adds a waiting request to the state of its client.
func (l *List[T]) addToClient(e *Entry[T], c ClientID) {
	if c == NoClient {
		return
	}
	a := l.ensureClientState(c)
	e.state, e.inClient = a, insert(&a.waiting, e)
	if a.waiting.Len() == 1 {
		a.inRotation = l.turns.PushBack(a)
		heap.Push(&l.longest, a)
	} else {
		heap.Fix(&l.longest, a.heapIndex)
	}
	if e.inAll == l.all.Front() { // a request that returns has not used its turn
		l.turns.MoveToFront(a.inRotation)
	}
}

// removeFromClient undoes addToClient.
func (l *List[T]) removeFromClient(e *Entry[T]) {
	a := e.state
	if a == nil {
		return
	}
	a.waiting.Remove(e.inClient)
	e.state = nil
	if a.waiting.Len() > 0 {
		heap.Fix(&l.longest, a.heapIndex)
		return
	}
	l.turns.Remove(a.inRotation)
	heap.Remove(&l.longest, a.heapIndex)
	l.removeClientIfUnused(a)
}

// ReassignClients gives each waiting request another client.
func (l *List[T]) ReassignClients(clientOf func(T) ClientID) {
	for e := range walk[*Entry[T]](&l.all, fromFront) {
		l.removeFromClient(e)
	}
	for e := range walk[*Entry[T]](&l.all, fromFront) {
		l.addToClient(e, clientOf(e.value))
	}
}

// RecordStart records that a request has got a slot, whether or not the request has waited. Ended must follow.
func (l *List[T]) RecordStart(c ClientID) {
	if c != NoClient {
		l.ensureClientState(c).running++
	}
}

// RecordEnd records that a request has freed its slot, which ends the turn of its client.
func (l *List[T]) RecordEnd(c ClientID) {
	if c == NoClient {
		return
	}
	a := l.clients[c]
	a.running--
	switch {
	case a.waiting.Len() == 0:
		l.removeClientIfUnused(a)
	case l.direction == fromBack:
		l.turns.MoveToFront(a.inRotation)
	default:
		l.turns.MoveToBack(a.inRotation)
	}
}

// nextOfLeastServedClient returns the next request of the client with the fewest running requests, or nil. The search ends at the
// first client without a slot, so it takes about as many steps as there are slots.
func (l *List[T]) nextOfLeastServedClient(may func(T) bool) (best *Entry[T]) {
	for a := range walk[*clientState](&l.turns, l.direction) {
		if best != nil && a.running >= best.state.running {
			continue
		}
		if e := firstEligible(&a.waiting, l.direction, may); e != nil {
			best = e
			if a.running == 0 {
				break
			}
		}
	}
	return best
}

// EvictionCandidate returns the request that must leave a full list to admit one of the newcomer, or the zero T. That is the newest
// request of the client that has most, unless the newcomer would then have more. No request must leave once there are over half
// as many clients as requests, so that a client cannot empty the list by changing its identity.
func (l *List[T]) EvictionCandidate(newcomer ClientID) (request T) {
	if newcomer == NoClient || len(l.longest) == 0 {
		return request
	}
	own, most := 0, &l.longest[0].waiting
	if a := l.clients[newcomer]; a != nil {
		own = a.waiting.Len()
	}
	if most.Len() <= own+1 || 2*l.turns.Len() > l.Len() {
		return request
	}
	return most.Back().Value.(*Entry[T]).value
}
