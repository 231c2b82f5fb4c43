package queue

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// jobOverhead is for the stack and the state of a running job, and for a response of up to freeResponseSize.
	jobOverhead      = 28 << 10
	freeResponseSize = 2 << 10
	// unreadResponseSize is how much of a response the kernel receives while weir does not read it.
	unreadResponseSize = 128 << 10
	// assumedItemSize counts for a fetch from a lane whose items are unknown.
	assumedItemSize = 1 << 20
	// memoryPollInterval is how often a worker looks for memory that others have released.
	memoryPollInterval = 100 * time.Millisecond
)

// laneMemory is a lane's part of weir's own memory. Items for which it has no room stay in the store.
type laneMemory struct {
	budget                                  *memory.Budget
	jobs, responses, lastResponses, results *memory.Account
	// jobBytes is a moving average. responseBytes is the size of the last response that had to wait, which decays with those that need less.
	jobBytes, responseBytes atomic.Int64
}

func newLaneMemory(b *memory.Budget, lane storage.Lane) *laneMemory {
	kind := memory.Call
	if lane == storage.CallbackLane {
		kind = memory.Callback
	}
	return &laneMemory{
		budget: b, jobs: b.NewAccount(kind), responses: b.NewAccount(memory.Response),
		lastResponses: b.NewAccount(memory.LastResponse), results: b.NewAccount(memory.Write),
	}
}

func (l *laneMemory) perJob() int64 { return max(jobOverhead, l.jobBytes.Load()) }

// fits returns how many jobs there is room for beside those that exist.
func (l *laneMemory) fits(existing int) int {
	if l.lastResponses.HasWaiters() || l.results.HasWaiters() {
		return 0
	}
	n := l.jobs.Fits(l.perJob())
	if size := l.responseBytes.Load(); size > 0 { // reserving for each call what few need would slow the others
		most := max(1, (l.responses.Used()+l.responses.Room())/size)
		n = int(min(int64(n), max(0, most-int64(existing))))
	}
	return n
}

// memoryHold returns why no further job fits. Results that wait for the writes before them are held by the store, however much memory is free.
func (f *functionQueue) memoryHold() Hold {
	switch l := f.memory; {
	case !l.results.HasWaiters(), l.budget.PacesWrites():
		return HoldMemory
	case f.awaitingSpace.Load() > 0:
		return HoldFullStore
	default:
		return HoldSlowStore
	}
}

func (l *laneMemory) countHold() { l.jobs.CountHold(l.perJob()) }

func (l *laneMemory) endBatch() { l.responseBytes.Store(0) }

// reserveFetch returns the memory for fetching n items, and the function that fetches them.
func (f *functionQueue) reserveFetch(n int) (*memory.Reservation, func(context.Context, time.Duration) ([]storage.Delivery, error)) {
	l := f.memory
	bytes := int64(assumedItemSize)
	if l.jobBytes.Load() > 0 {
		bytes = max(l.perJob(), min(int64(n)*l.perJob(), l.jobs.Room()/memory.CopiesPerWrite, maxPrefetchBytes))
	}
	r := &memory.Reservation{Account: l.jobs}
	r.Add(memory.Size{Heap: bytes})
	return r, func(ctx context.Context, wait time.Duration) ([]storage.Delivery, error) {
		return f.q.cfg.Store.FetchWithin(ctx, f.lane, n, int(bytes), wait)
	}
}

// jobMemory is what one job holds.
type jobMemory struct {
	lane                            *laneMemory
	item, response, rest, forResult memory.Reservation
	// allowed is how large the response's buffer may be.
	allowed int64
	// mayWait means that item includes an unread response. hasWaited is set if weir has stopped reading it for a while.
	mayWait, hasWaited bool
}

// reserve counts a job whose item has this size.
func (m *jobMemory) reserve(l *laneMemory, size int, hasCallback bool) {
	m.lane, m.allowed, m.mayWait = l, freeResponseSize, hasCallback
	m.item.Account, m.response.Account, m.rest.Account, m.forResult.Account = l.jobs, l.responses, l.lastResponses, l.results
	s := memory.Size{Heap: int64(jobOverhead + size + min(size, contract.StreamWindowSize))} // the gateway copies the start of the body
	if hasCallback {
		s.Sockets = unreadResponseSize
	}
	m.item.Add(s)
	bytes, mean := l.budget.Bytes(s), l.jobBytes.Load()
	l.jobBytes.Store(max(bytes, mean+(bytes-mean)/8))
}

type jobMemoryKey struct{}

var errNoMemoryForResponse = errors.New("weir has no memory left for the response")

// ReserveResponse must be called by a Deliverer before the buffer for a response grows to size, with the context of the request.
// most is the largest size that it can reach. It waits for room, and an error ends the attempt.
func ReserveResponse(ctx context.Context, size, most int64) error {
	m, _ := ctx.Value(jobMemoryKey{}).(*jobMemory)
	if m == nil || size <= m.allowed {
		return nil
	}
	if m.response.TryAdd(memory.Size{Heap: size - m.allowed}) {
		m.allowed = size
		return nil
	}
	rest := most - m.allowed
	if m.lane.lastResponses.MustWait(rest) {
		defer func(began time.Time) { m.hasWaited = m.hasWaited || time.Since(began) >= memoryPollInterval }(time.Now())
		m.lane.responseBytes.Store(max(size, m.lane.responseBytes.Load()))
		if !m.mayWait && !m.item.TryGrow(memory.Size{Sockets: unreadResponseSize}) {
			m.hasWaited = true
			return errNoMemoryForResponse
		}
	}
	m.allowed = most
	return m.rest.Wait(ctx, rest)
}

// responded learns from the buffer of a whole response, once one has had to wait.
func (m *jobMemory) responded(size int64) {
	if mean := m.lane.responseBytes.Load(); mean > 0 {
		m.lane.responseBytes.Store(mean + (size-mean)/16)
	}
}

// releaseStoreCopies is for a result that waits for space in the store. It is encoded, but the store's client and server have no copies of it.
func (m *jobMemory) releaseStoreCopies() {
	m.forResult.Add(memory.Size{Heap: m.forResult.Release().Heap / 2})
}

func (m *jobMemory) release() {
	for _, r := range [...]*memory.Reservation{&m.forResult, &m.rest, &m.response, &m.item} {
		r.Release()
	}
}
