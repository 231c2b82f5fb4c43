package call

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Departures records that clients have given up on a handler without any response, since it last began one. Without a
// time limit, nothing else shows a hang. It is no proof, because long polls end in the same way. Health checks do not count.
type Departures struct {
	// Notify is called after each departure, and must not block. While it is nil, nothing is recorded.
	Notify func()

	any         atomic.Bool
	lastOutput  atomic.Pointer[time.Time]
	mu          sync.Mutex
	first, last time.Time
	// awaited counts the requests in the handler whose clients still wait, except endless streams and upgraded connections.
	// marked are those of them that began before the last MarkAwaited, and marks is the number of such calls.
	awaited, marked, marks int
}

func (d *Departures) add() {
	d.mu.Lock()
	d.last = time.Now()
	if !d.any.Swap(true) {
		d.first = d.last
	}
	d.mu.Unlock()
	d.Notify()
}

// Reset forgets the departures, because the handler has responded.
func (d *Departures) Reset() {
	if d.any.Load() { // most calls need not write
		d.any.Store(false)
	}
}

// Times returns when the first and the last client have left. Both are zero if none has.
func (d *Departures) Times() (first, last time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.any.Load() {
		return time.Time{}, time.Time{}
	}
	return d.first, d.last
}

// RecordOutput records that the handler has sent something, which may also be a part of an older response.
func (d *Departures) RecordOutput() {
	if d.Notify == nil {
		return
	}
	if d.any.Load() || d.lastOutput.Load() == nil { // most calls need not write
		d.lastOutput.Store(new(time.Now()))
	}
}

// ForgetOutput is called when the handler has a new process.
func (d *Departures) ForgetOutput() { d.lastOutput.Store(nil) }

// LastOutput returns when the handler has last sent something, or nil if its process never has. That time is exact only if it
// is after a departure.
func (d *Departures) LastOutput() *time.Time { return d.lastOutput.Load() }

// MarkAwaited marks the requests that are in the handler now.
func (d *Departures) MarkAwaited() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.marked = d.awaited
	d.marks++
}

// AnyMarkedIsAwaited reports whether a client still waits for one of the requests of the last MarkAwaited.
func (d *Departures) AnyMarkedIsAwaited() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.marked > 0
}

// beginAwaited counts the request until endAwaited, which may be called more than once.
func (c *Call) beginAwaited() {
	d := &c.chain.Unanswered.Departures
	if d.Notify == nil || c.fromMonitor {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.awaited++
	c.awaited = true
	c.marksBefore = d.marks
}

func (c *Call) endAwaited() {
	if !c.awaited {
		return
	}
	d := &c.chain.Unanswered.Departures
	d.mu.Lock()
	defer d.mu.Unlock()
	c.awaited = false
	d.awaited--
	if c.marksBefore < d.marks {
		d.marked--
	}
}

// recordDeparture counts a request that has ended with err, if its client has left or run out of time while the handler was silent.
func (c *Call) recordDeparture(err error) {
	gaveUp := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	if gaveUp && c.awaited && !c.ResponseStarted() && !c.awaitsClient() {
		c.chain.Unanswered.Departures.add()
	}
}

// forgetDepartures is called when the handler begins its final response.
func (c *Call) forgetDepartures() {
	if c.awaited {
		c.chain.Unanswered.Departures.Reset()
	}
}
