package main

import "time"

// event is a function that is called at a point in time. Events with the same time are
// called in the order in which they were added.
type event struct {
	at    time.Duration
	order int
	do    func()
}

func (e *event) before(other *event) bool {
	return e.at < other.at || e.at == other.at && e.order < other.order
}

// events is a binary heap. container/heap would allocate memory for each of the millions of
// events in a simulation.
type events struct {
	heap  []event
	added int
}

func (e *events) add(at time.Duration, do func()) {
	e.added++
	e.heap = append(e.heap, event{at, e.added, do})
	for i := len(e.heap) - 1; i > 0; {
		parent := (i - 1) / 2
		if !e.heap[i].before(&e.heap[parent]) {
			break
		}
		e.heap[i], e.heap[parent] = e.heap[parent], e.heap[i]
		i = parent
	}
}

func (e *events) next() event {
	first, last := e.heap[0], len(e.heap)-1
	e.heap[0], e.heap[last] = e.heap[last], event{}
	e.heap = e.heap[:last]
	for i := 0; ; {
		child := 2*i + 1
		if child >= last {
			return first
		}
		if child+1 < last && e.heap[child+1].before(&e.heap[child]) {
			child++
		}
		if !e.heap[child].before(&e.heap[i]) {
			return first
		}
		e.heap[i], e.heap[child] = e.heap[child], e.heap[i]
		i = child
	}
}
