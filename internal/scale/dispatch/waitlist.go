package dispatch

import "container/list"

// waitList holds requests in the order of their tickets.
type waitList struct{ list list.List }

// waiterAt returns nil if e is nil.
func waiterAt(e *list.Element) *Waiter {
	if e == nil {
		return nil
	}
	return e.Value.(*Waiter)
}

func (l *waitList) len() int { return l.list.Len() }

func (l *waitList) oldest() *Waiter { return waiterAt(l.list.Front()) }

// newestClient skips monitors. The list must have a client's request.
func (l *waitList) newestClient() *Waiter {
	e := l.list.Back()
	for !waiterAt(e).isClient() {
		e = e.Prev()
	}
	return waiterAt(e)
}

// all yields the requests, oldest first. The current request may be removed.
func (l *waitList) all(yield func(*Waiter) bool) {
	for e := l.list.Front(); e != nil; {
		w := waiterAt(e)
		e = e.Next()
		if !yield(w) {
			return
		}
	}
}

// insert searches from both ends: a new request belongs near the end, and one that a pod has rejected near the start.
func (l *waitList) insert(w *Waiter) {
	for front, back := l.list.Front(), l.list.Back(); back != nil; front, back = front.Next(), back.Prev() {
		switch {
		case waiterAt(back).ticket < w.ticket:
			w.element = l.list.InsertAfter(w, back)
			return
		case waiterAt(front).ticket > w.ticket:
			w.element = l.list.InsertBefore(w, front)
			return
		}
	}
	w.element = l.list.PushBack(w)
}

func (l *waitList) remove(w *Waiter) {
	l.list.Remove(w.element)
	w.element = nil
}
