package admission

import (
	"time"

	"github.com/weir-run/weir/internal/base/overload"
	"github.com/weir-run/weir/internal/base/waitlist"
)

// minStartupQueueSize is how many requests may always wait for the handler to start, even if max_inflight is lower. A small
// container can hold this many connections.
const minStartupQueueSize = 1000

// waiter is a request in the list.
type waiter struct {
	*Ticket
	waitState
	entry   *waitlist.Entry[*waiter]
	changed chan struct{} // has a value after a change of progress
}

type waitState struct {
	lacks  WaitCause // none once the request has left the list
	err    error
	since  time.Time                // when lacks last changed
	waited [NumCauses]time.Duration // the waits that have ended by then
}

// waitList has all waiting requests. Controller.mu guards it.
type waitList struct {
	// The requests in forSlot wait for a slot, and those in withSlot for the handler or the guard.
	forSlot, withSlot waitlist.List[*waiter]
	discipline        overload.AdaptiveLIFO
	lastTicket        uint64
	// count has the number of waiting requests for each cause, and load the number of ClassRegular ones.
	count, load [NumCauses]int
	// seconds is the integral of load up to now.
	seconds [NumCauses]float64
	now     time.Time
}

func (l *waitList) init() { l.forSlot.Discipline, l.withSlot.Discipline = &l.discipline, &l.discipline }

func (l *waitList) listFor(lacks WaitCause) *waitlist.List[*waiter] {
	if lacks == CauseSlot {
		return &l.forSlot
	}
	return &l.withSlot
}

// push puts w at the end of the part for what w lacks.
func (l *waitList) push(w *waiter, lacks WaitCause) {
	l.lastTicket++
	client := waitlist.NoClient
	if lacks == CauseSlot {
		client = w.client
	}
	w.entry = l.listFor(lacks).Add(w, client, l.lastTicket, w.Arrival)
}

func (l *waitList) add(t *Ticket, lacks WaitCause, now time.Time) *waiter {
	l.accumulateWaitTime(now)
	w := &waiter{Ticket: t, waitState: waitState{lacks: lacks, since: l.now}, changed: make(chan struct{}, 1)}
	l.push(w, lacks)
	l.addCount(w, lacks, 1)
	return w
}

// update records what w lacks now. With none, w leaves the list with err.
func (l *waitList) update(w *waiter, lacks WaitCause, err error, now time.Time) {
	if lacks == w.lacks {
		return
	}
	l.accumulateWaitTime(now)
	l.addCount(w, w.lacks, -1)
	if lacks == causeNone {
		l.listFor(w.lacks).Remove(w.entry)
	} else {
		l.addCount(w, lacks, 1)
		if w.lacks == CauseSlot {
			l.forSlot.Remove(w.entry)
			l.push(w, lacks)
		}
	}
	w.waited[w.lacks] += l.now.Sub(w.since)
	w.lacks, w.err, w.since = lacks, err, l.now
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

func (l *waitList) addCount(w *waiter, cause WaitCause, n int) {
	l.count[cause] += n
	if w.Class == ClassRegular {
		l.load[cause] += n
	}
}

// accumulateWaitTime never goes back: callers read the clock before they get the lock.
func (l *waitList) accumulateWaitTime(now time.Time) {
	if now.After(l.now) {
		for cause, n := range l.load {
			l.seconds[cause] += float64(n) * now.Sub(l.now).Seconds()
		}
		l.now = now
	}
}
