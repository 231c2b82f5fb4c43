// Package waitlist is the list in which requests wait, in fwatchdog and in the gateway. It alone decides which is next.
//
// Requests start in order of arrival, unless they have a ClientID for fair queuing. A free slot then goes to the client
// with the fewest running requests, and in a tie to the one that has waited longest. While package overload reports an
// overload, the newest goes first, both among clients and among the requests of one client.
package waitlist

import (
	"container/list"
	"iter"
	"time"

	"github.com/weir-run/weir/internal/base/overload"
)

// Entry is the place of one request.
type Entry[T any] struct {
	value   T
	ticket  uint64
	arrival time.Time
	inAll   *list.Element
	// state is nil for a request of NoClient.
	state    *clientState
	inClient *list.Element
}

// List has waiting requests. Set Discipline before use. The lock of the owner guards both.
type List[T any] struct {
	Discipline *overload.AdaptiveLIFO

	all list.List // of *Entry[T], by ticket

	clients map[ClientID]*clientState
	turns   list.List // of the clients with waiting requests
	longest clientHeap
	// lead is limited by maxOvertakes. It changes by leadStep when chosen, the last result of Next, leaves the list.
	lead, leadStep int
	chosen         *Entry[T]
	direction      direction // of the last Next
}

// direction is the end at which a walk through a list begins.
type direction bool

const (
	fromFront direction = false
	fromBack  direction = true
)

// walk yields the values of a list. The current value may be removed.
func walk[V any](l *list.List, d direction) iter.Seq[V] {
	return func(yield func(V) bool) {
		e, next := l.Front(), (*list.Element).Next
		if d == fromBack {
			e, next = l.Back(), (*list.Element).Prev
		}
		for e != nil {
			v := e.Value.(V)
			e = next(e)
			if !yield(v) {
				return
			}
		}
	}
}

// firstEligible returns the first entry whose request may start, or nil.
func firstEligible[T any](l *list.List, d direction, may func(T) bool) *Entry[T] {
	for e := range walk[*Entry[T]](l, d) {
		if may == nil || may(e.value) {
			return e
		}
	}
	return nil
}

// insert searches from both ends: a new request belongs near the end, and one that returns near the start.
func insert[T any](l *list.List, e *Entry[T]) *list.Element {
	for front, back := l.Front(), l.Back(); back != nil; front, back = front.Next(), back.Prev() {
		switch {
		case back.Value.(*Entry[T]).ticket < e.ticket:
			return l.InsertAfter(e, back)
		case front.Value.(*Entry[T]).ticket > e.ticket:
			return l.InsertBefore(e, front)
		}
	}
	return l.PushBack(e)
}

// Len returns the number of waiting requests.
func (l *List[T]) Len() int { return l.all.Len() }

// Add lets a request wait. Tickets rise in order of arrival, so a request that returns with its ticket gets its place back.
func (l *List[T]) Add(request T, c ClientID, ticket uint64, arrival time.Time) *Entry[T] {
	e := &Entry[T]{value: request, ticket: ticket, arrival: arrival}
	e.inAll = insert(&l.all, e)
	l.addToClient(e, c)
	return e
}

// Remove ends the wait of a request.
func (l *List[T]) Remove(e *Entry[T]) {
	l.all.Remove(e.inAll)
	l.removeFromClient(e)
	if e == l.chosen {
		l.lead, l.chosen = max(0, l.lead+l.leadStep), nil
	}
	if l.Len() == 0 {
		l.lead, l.direction = 0, fromFront
	}
}

// Oldest returns the request with the lowest ticket, or the zero T.
func (l *List[T]) Oldest() (request T) {
	if e := l.all.Front(); e != nil {
		return e.Value.(*Entry[T]).value
	}
	return request
}

// Newest returns the request with the highest ticket, or the zero T.
func (l *List[T]) Newest() (request T) {
	if e := l.all.Back(); e != nil {
		return e.Value.(*Entry[T]).value
	}
	return request
}

// All yields the requests, oldest first. The current request may be removed.
func (l *List[T]) All(yield func(T) bool) { l.each(fromFront, yield) }

// InServiceOrder is All, but begins with the newest request under overload. It is for requests that do not compete for a slot.
func (l *List[T]) InServiceOrder(now time.Time) iter.Seq[T] {
	return func(yield func(T) bool) {
		if e := l.all.Front(); e != nil {
			l.each(l.directionAt(now, e.Value.(*Entry[T])), yield)
		}
	}
}

func (l *List[T]) each(d direction, yield func(T) bool) {
	for e := range walk[*Entry[T]](&l.all, d) {
		if !yield(e.value) {
			return
		}
	}
}

func (l *List[T]) directionAt(now time.Time, oldest *Entry[T]) direction {
	return direction(l.Discipline.NewestFirst(now, oldest.arrival))
}

// Next returns the request that gets a free slot, or the zero T. The request stays in the list. may says whether a request
// can use that slot; nil means that all can.
func (l *List[T]) Next(now time.Time, may func(T) bool) (request T) {
	oldest := firstEligible(&l.all, fromFront, may)
	if oldest == nil {
		return request
	}
	l.direction = l.directionAt(now, oldest)
	if oldest.state == nil {
		return firstEligible(&l.all, l.direction, may).value
	}
	l.chosen, l.leadStep = oldest, -1
	if l.lead < maxOvertakes || l.direction == fromBack {
		l.chosen = l.nextOfLeastServedClient(may)
	}
	switch {
	case l.direction == fromBack:
		l.leadStep = 0
	case l.chosen != oldest:
		l.leadStep = 1
	}
	return l.chosen.value
}
