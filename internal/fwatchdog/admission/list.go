package admission

import (
	"container/list"
	"iter"
	"time"

	"github.com/weir-run/weir/internal/base/overload"
)

// minStartWaiters is how many requests may always wait for the handler to start, even if max_inflight is lower. A small
// container can hold this many connections.
const minStartWaiters = 1000

// waiter is a request in the list.
type waiter struct {
	*Ticket
	progress
	element *list.Element
	changed chan struct{} // has a value after a change of progress
}

// progress is how far a waiting request has come.
type progress struct {
	lacks  Cause // none once the request has left the list
	err    error
	since  time.Time             // when lacks last changed
	waited [Causes]time.Duration // the waits that have ended by then
}

// waitList has all waiting requests, each part in order of arrival: first those with a slot, then a divider, then the
// others. Controller.mu guards it.
type waitList struct {
	all     list.List
	divider *list.Element
	order   overload.Order
	// count has the number of waiting requests for each cause, and load the number of Limited ones.
	count, load [Causes]int
	// seconds is the integral of load up to now.
	seconds [Causes]float64
	now     time.Time
}

func (l *waitList) init() { l.divider = l.all.PushBack(nil) }

func (l *waitList) add(t *Ticket, lacks Cause, now time.Time) *waiter {
	l.integrate(now)
	w := &waiter{Ticket: t, progress: progress{lacks: lacks, since: l.now}, changed: make(chan struct{}, 1)}
	w.element = l.all.PushBack(w)
	if lacks != Slot {
		l.all.MoveBefore(w.element, l.divider)
	}
	l.tally(w, lacks, 1)
	return w
}

// update records what w lacks now. With none, w leaves the list with err.
func (l *waitList) update(w *waiter, lacks Cause, err error, now time.Time) {
	if lacks == w.lacks {
		return
	}
	l.integrate(now)
	l.tally(w, w.lacks, -1)
	if lacks == none {
		l.all.Remove(w.element)
	} else {
		l.tally(w, lacks, 1)
		if w.lacks == Slot {
			l.all.MoveBefore(w.element, l.divider)
		}
	}
	w.waited[w.lacks] += l.now.Sub(w.since)
	w.lacks, w.err, w.since = lacks, err, l.now
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

func (l *waitList) tally(w *waiter, cause Cause, n int) {
	l.count[cause] += n
	if w.Class == Limited {
		l.load[cause] += n
	}
}

// integrate never goes back: callers read the clock before they get the lock.
func (l *waitList) integrate(now time.Time) {
	if now.After(l.now) {
		for cause, n := range l.load {
			l.seconds[cause] += float64(n) * now.Sub(l.now).Seconds()
		}
		l.now = now
	}
}

// withSlot iterates over the requests that have a slot, in the order in which they may start. The current one may leave the list.
func (l *waitList) withSlot(now time.Time) iter.Seq[*waiter] {
	return func(yield func(*waiter) bool) {
		e, next := l.all.Front(), (*list.Element).Next
		if e != l.divider && l.order.NewestFirst(now, e.Value.(*waiter).Arrival) {
			e, next = l.divider.Prev(), (*list.Element).Prev
		}
		for e != nil && e != l.divider {
			w := e.Value.(*waiter)
			e = next(e)
			if !yield(w) {
				return
			}
		}
	}
}

// nextForSlot returns the request that gets the next slot. One must be waiting for it.
func (l *waitList) nextForSlot(now time.Time) *waiter {
	if oldest := l.divider.Next().Value.(*waiter); !l.order.NewestFirst(now, oldest.Arrival) {
		return oldest
	}
	return l.all.Back().Value.(*waiter)
}
