package resource

import (
	"context"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Shortage is the error of a request that may not start for lack of a resource.
type Shortage Kind

func (s Shortage) Error() string {
	names := map[Kind]string{Memory: "memory", FileDescriptors: "file descriptors", Processes: "processes", Disk: "disk space"}
	return "not enough " + names[Kind(s)] + " for another request"
}

// Request is what a Gate needs to know about a request.
type Request struct {
	Path string
	// Writes is false if the method only reads or deletes.
	Writes bool
	// Queues means that the user wants it to wait even if the shortage is certain.
	Queues bool
}

// A Ticket stands for a request that has passed a Gate.
type Ticket struct {
	prev, next *Ticket
	start      time.Time
	path       uint64 // a hash
	resting    bool   // it is in Gate.streams

	responding, endless atomic.Bool
}

// Responding records that the response has begun. endless means that it is an event stream or an upgraded connection
// of a server, whose usage then counts as the server's own.
func (t *Ticket) Responding(endless bool) {
	t.responding.Store(true)
	if endless {
		t.endless.Store(true)
	}
}

// yields reports whether one more request may start beside t. One for the same path will probably need as much as t.
func (t *Ticket) yields(samePath, occupied bool, age time.Duration) bool {
	switch {
	case t.endless.Load():
		return !samePath
	case samePath:
		return age >= hangTime && !occupied
	}
	return age >= settleTime && (t.responding.Load() || !occupied)
}

// tickets is a list in the order of insertion.
type tickets struct {
	first, last *Ticket
	len         int
}

func (l *tickets) push(t *Ticket) {
	if t.prev, t.next = l.last, nil; l.last == nil {
		l.first = t
	} else {
		l.last.next = t
	}
	l.last = t
	l.len++
}

func (l *tickets) remove(t *Ticket) {
	if t.prev == nil {
		l.first = t.next
	} else {
		t.prev.next = t.next
	}
	if t.next == nil {
		l.last = t.prev
	} else {
		t.next.prev = t.prev
	}
	l.len--
}

type waiter struct {
	Request
	since time.Time
	done  chan struct{} // closed when one of the results is set

	ticket *Ticket
	err    error
}

const (
	// maxWaiting is how many requests may wait. A small container can hold this many connections.
	maxWaiting = 1000
	// streamDelay is how long an endless stream counts as running. What it allocates at its start is its own.
	streamDelay = 2 * time.Second
	// hangTime is when a request that uses little stops keeping others of its path waiting.
	hangTime = 10 * time.Second
	// trialInterval is how often an idle handler gets a request although a resource is used up.
	trialInterval = 5 * time.Second
	// trialReadyTime is how long it waits for that request before it reports readiness, without which a load balancer
	// would send none.
	trialReadyTime = 15 * time.Second
)

// Gate starts as many requests as the last samples allow, and lets others wait in order of arrival. It is safe for
// concurrent use.
type Gate struct {
	pool sync.Pool // of *Ticket

	mu                 sync.Mutex
	allowed            allowance
	running, streams   tickets
	waiting            []*waiter
	finished           uint64
	lastStart, lastEnd time.Time
	lastWrite          time.Time // the last start of a request that writes
	lastOrdinary       time.Time // the last end of a request that was not endless
	suspended          bool
}

var pathSeed = maphash.MakeSeed()

// Try returns a ticket if r may start now, and otherwise nil. Each ticket must be passed to Leave.
func (g *Gate) Try(r Request, now time.Time) *Ticket {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) > 0 || !g.hasRoom() && !g.isException(r, now, trialInterval) {
		return nil
	}
	return g.start(r, now)
}

// Wait returns a ticket as soon as r may start. The error is a Shortage, also if ctx ends. Wait calls waiting
// before it blocks.
func (g *Gate) Wait(ctx context.Context, r Request, waiting func()) (*Ticket, error) {
	w := g.join(r, time.Now())
	select {
	case <-w.done:
		return w.ticket, w.err
	default:
	}
	waiting()
	select {
	case <-w.done:
	case <-ctx.Done():
		g.giveUp(w)
	}
	return w.ticket, w.err
}

func (g *Gate) join(r Request, now time.Time) *waiter {
	g.mu.Lock()
	defer g.mu.Unlock()
	w := &waiter{Request: r, since: now, done: make(chan struct{})}
	g.waiting = append(g.waiting, w)
	g.serve(now)
	if n := len(g.waiting); n > min(maxWaiting, g.allowed.waiting) || g.isHopeless(w, n) {
		g.rejectIf(func(other *waiter) bool { return other == w })
	}
	return w
}

// isHopeless reports whether w should not wait at this position. With Queues it waits although the shortage is certain,
// unless no running request can end that.
func (g *Gate) isHopeless(w *waiter, position int) bool {
	a := &g.allowed
	if a.usedUp || a.diskFull && w.Writes {
		return !w.Queues || g.running.len == 0
	}
	return !w.Queues && g.running.len+position > a.plausible
}

func (g *Gate) giveUp(w *waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.rejectIf(func(other *waiter) bool { return other == w })
}

func (g *Gate) rejectIf(selected func(*waiter) bool) {
	g.waiting = slices.DeleteFunc(g.waiting, func(w *waiter) bool {
		if selected(w) {
			w.err = Shortage(g.short())
			close(w.done)
		}
		return w.err != nil
	})
}

// Leave ends a request. t must not be used afterwards.
func (g *Gate) Leave(t *Ticket, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.resting {
		g.streams.remove(t)
	} else {
		g.end(t, now)
	}
	if !t.endless.Load() {
		g.lastOrdinary = now
	}
	*t = Ticket{}
	g.pool.Put(t)
	g.serve(now)
}

func (g *Gate) start(r Request, now time.Time) *Ticket {
	t, _ := g.pool.Get().(*Ticket)
	if t == nil {
		t = new(Ticket)
	}
	if now.After(g.lastStart) { // callers read the clock before they get the lock
		g.lastStart = now
	}
	if r.Writes {
		g.lastWrite = now
	}
	t.start, t.path = g.lastStart, maphash.String(pathSeed, r.Path)
	g.running.push(t)
	return t
}

func (g *Gate) end(t *Ticket, now time.Time) {
	g.running.remove(t)
	g.finished++
	g.lastEnd = now
}

// serve starts the waiting requests that may start.
func (g *Gate) serve(now time.Time) {
	for len(g.waiting) > 0 {
		i := 0
		if !g.hasRoom() {
			if i = slices.IndexFunc(g.waiting, func(w *waiter) bool { return g.isException(w.Request, now, trialInterval) }); i < 0 {
				return
			}
		}
		w := g.waiting[i]
		g.waiting = slices.Delete(g.waiting, i, i+1)
		w.ticket = g.start(w.Request, now)
		close(w.done)
	}
}

func (g *Gate) hasRoom() bool { return g.running.len < g.allowed.running && !g.suspended }

// isException reports whether r may start although there is no room, so that a guard never causes an outage: the
// handler has nothing to do but to keep streams and other long requests open.
func (g *Gate) isException(r Request, now time.Time, interval time.Duration) bool {
	a := &g.allowed
	recent := func(start time.Time) bool { return min(now.Sub(start), now.Sub(a.tripped)) < interval }
	if a.measuring || g.suspended || a.usedUp && recent(g.lastStart) || a.diskFull && r.Writes && recent(g.lastWrite) {
		return false
	}
	path := maphash.String(pathSeed, r.Path)
	for _, l := range [...]*tickets{&g.running, &g.streams} {
		for t := l.last; t != nil; t = t.prev {
			if !t.yields(t.path == path, a.occupied, now.Sub(t.start)) {
				return false
			}
		}
	}
	return true
}

// allow applies the result of a sample.
func (g *Gate) allow(a allowance, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.allowed = a
	g.serve(now)
	if a.plausible == 0 || a.diskFull {
		g.rejectIf(func(w *waiter) bool { return g.isHopeless(w, 1) })
	}
}

// Suspend lets no request start while others are paused for lack of memory.
func (g *Gate) Suspend(on bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.suspended = on
	g.serve(time.Now())
}

func (g *Gate) short() Kind {
	if g.suspended {
		return Memory
	}
	return g.allowed.resource
}

// Unready returns why further requests should go elsewhere, or "". The text begins with the name of the resource,
// which gateways evaluate.
func (g *Gate) Unready() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	full := !g.hasRoom() && !g.isException(Request{Writes: true}, time.Now(), trialReadyTime)
	var reason string
	switch {
	case g.suspended:
		reason = "requests are paused, and take turns"
	case full && !g.allowed.tripped.IsZero():
		reason = "threshold exceeded"
	case full && g.allowed.certain:
		reason = "not enough for another request"
	case len(g.waiting) > 0 && time.Since(g.waiting[0].since) >= longTime:
		reason = "still measuring how much a request needs"
	default:
		return ""
	}
	return string(g.short()) + ": " + reason
}

// Room returns how many more requests may start.
func (g *Gate) Room() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return max(0, g.allowed.running-g.running.len)
}

// RoomToWait returns a Shortage if another request should not wait for a slot, because that needs a descriptor and memory.
func (g *Gate) RoomToWait() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.allowed.usedUp || len(g.waiting) >= g.allowed.waiting {
		return Shortage(g.short())
	}
	return nil
}

// Waiting returns the number of requests that are held back.
func (g *Gate) Waiting() int { return g.load().waiting }

// load describes the requests of the function.
type load struct {
	running, streams, waiting int
	finished                  uint64 // requests that have ended or become streams
	lastStart, lastEnd        time.Time
	waitingSince              time.Time // of the first waiting request
}

// open is the number of requests in the handler.
func (l load) open() int { return l.running + l.streams }

// unused reports whether the handler has not received a request yet.
func (l load) unused() bool { return l.lastStart.IsZero() }

func (g *Gate) load() load {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.loadLocked()
}

func (g *Gate) loadLocked() load {
	l := load{running: g.running.len, streams: g.streams.len, waiting: len(g.waiting), finished: g.finished, lastStart: g.lastStart, lastEnd: g.lastEnd}
	if l.waiting > 0 {
		l.waitingSince = g.waiting[0].since
	}
	return l
}

// survey moves endless requests to the streams, unless they hold much that no other request can have allocated.
// It returns the load, and appends the starts of the running requests.
func (g *Gate) survey(now time.Time, starts []time.Time) (load, []time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for next := g.running.first; next != nil; {
		t := next
		if next = t.next; t.endless.Load() && now.Sub(t.start) >= streamDelay && (!g.allowed.large || g.lastOrdinary.After(t.start)) {
			g.end(t, now)
			g.streams.push(t)
			t.resting = true
		} else {
			starts = append(starts, t.start)
		}
	}
	return g.loadLocked(), starts
}
