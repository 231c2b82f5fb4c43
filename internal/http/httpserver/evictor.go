package httpserver

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// minIdleToEvict is the time that every client has to begin its next request. The newest connections, up to a quarter
	// of the reserve, have minIdleToEvictNewest, so that a probe can be sent while requests use the other descriptors.
	minIdleToEvict, minIdleToEvictNewest = 50 * time.Millisecond, time.Second
	// evictTimeout limits the wait for connections to close.
	evictTimeout = 250 * time.Millisecond
)

// IdleConnEvictor closes idle connections when file descriptors run short, the longest idle first. A connection is idle
// until the header of a request is complete. New connections and requests wait meanwhile, so that they cannot
// outrun it. Set its fields before it is used.
type IdleConnEvictor struct {
	// Descriptors returns how many the process uses, and how many it may use, or the same for another resource in units of a connection. It is not called concurrently.
	Descriptors func() (used, allowed int)
	// Admitted returns the number of requests that need no more descriptors for now. Each of the others
	// needs PerRequest.
	Admitted   func() int
	PerRequest int
	// MinKept is how many of the newest idle connections are never closed.
	MinKept int
	// OnEvict is called after connections were closed. It is not called concurrently.
	OnEvict func()
	// Refresh makes whoever admits requests count the descriptors again. It is called when an old count could
	// reject a request: that includes closed connections, and PerRequest for each request since.
	Refresh func()

	// Descriptors are counted only after acceptsLeft connections, or with more than maxRequests.
	acceptsLeft, requests, maxRequests atomic.Int64

	mu       sync.Mutex // is held while descriptors are freed
	server   atomic.Pointer[Server]
	standard netHTTPConns
}

// idleConn is a connection that was idle when it was listed.
type idleConn struct {
	since time.Time
	conn  interface {
		// evict begins to close the connection, unless it was used after since. Call it until it is done.
		evict(since time.Time) (done, closed bool)
	}
}

// afterAccept is called after each attempt to accept a connection. e and t may be nil.
func (e *IdleConnEvictor) afterAccept(t *socket.Task, err error) {
	if e == nil {
		return
	}
	if err != nil {
		e.acceptsLeft.Store(0)
	}
	if e.acceptsLeft.Add(-1) < 0 {
		e.freeDescriptors(t)
	}
}

// beginRequest must be followed by endRequest. e and t may be nil.
func (e *IdleConnEvictor) beginRequest(t *socket.Task) {
	if e != nil && e.requests.Add(1) > e.maxRequests.Load() {
		e.freeDescriptors(t)
	}
}

func (e *IdleConnEvictor) endRequest() {
	if e != nil {
		e.requests.Add(-1)
	}
}

// freeDescriptors frees a reserve of descriptors, and those for the requests that are not admitted yet.
func (e *IdleConnEvictor) freeDescriptors(t *socket.Task) {
	t.MarkBlocking()
	e.mu.Lock()
	defer e.mu.Unlock()
	requests := int(e.requests.Load())
	if e.acceptsLeft.Load() >= 0 && int64(requests) <= e.maxRequests.Load() {
		return // another call has done it
	}
	used, allowed := e.Descriptors()
	reserve, arriving := min(allowed/4, 64+allowed/32), max(0, requests-e.Admitted())
	room, batch := allowed-used-reserve-arriving*e.PerRequest, reserve/4
	if room < 0 && e.evict(batch-room, batch) {
		e.OnEvict()
	}
	if int64(requests) >= e.maxRequests.Load() && room < requests*e.PerRequest {
		e.Refresh()
	}
	half := max(room, batch) / 2
	e.acceptsLeft.Store(int64(half))
	e.maxRequests.Store(int64(requests + half/e.PerRequest))
}

// CountIdle returns the number of connections without a request. It looks at each connection.
func (e *IdleConnEvictor) CountIdle() int { return len(e.idleConns()) }

func (e *IdleConnEvictor) idleConns() []idleConn {
	idle := e.standard.idleConns()
	if s := e.server.Load(); s != nil {
		idle = s.appendIdleConns(idle)
	}
	return idle
}

// evict closes up to n connections, and reports whether there were any. It spares some of the newest.
func (e *IdleConnEvictor) evict(n, spared int) (evicted bool) {
	idle := e.idleConns()
	slices.SortFunc(idle, func(a, b idleConn) int { return a.since.Compare(b.since) })
	idle = idle[:max(0, len(idle)-e.MinKept)]
	for ; spared > 0 && len(idle) > 0 && time.Since(idle[len(idle)-1].since) < minIdleToEvictNewest; spared-- {
		idle = idle[:len(idle)-1]
	}
	idle = idle[:min(n, len(idle))]
	for start := time.Now(); len(idle) > 0 && time.Since(start) < evictTimeout; time.Sleep(time.Millisecond) {
		idle = slices.DeleteFunc(idle, func(c idleConn) bool {
			if time.Since(c.since) < minIdleToEvict {
				return false
			}
			done, closed := c.conn.evict(c.since)
			evicted = evicted || closed
			return done
		})
	}
	return evicted
}
