// Package memory divides weir's own memory among the requests and calls, so that no load gets weir killed.
//
// Measuring alone would be too late for a burst, and counting alone would miss the store and the caches. So all that grows with
// the load reserves an estimate from one Budget, whose size is what the limit leaves after all that was measured but not reserved.
//
// An Account may hold a multiple of what is still free, as a port of a switch with shared buffers may. One function can thus
// use most of the memory, but always leaves some for the next, and the later steps of a call never wait for the earlier ones.
package memory

import (
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// Kind is a use of memory.
type Kind int

// The kinds.
const (
	Request      Kind = iota // a running or waiting request, stream or TCP connection
	Forwarded                // what a request adds when it stops waiting
	Buffer                   // a larger buffer, without which a request is only slower
	CallBuffer               // the same for a call, which keeps it while its response is paused
	NewCall                  // the body of a call that is not stored yet
	NewCallCopy              // its copies on the way to the store
	Call                     // a call that was fetched from the store
	Response                 // the part of its response that has arrived
	LastResponse             // all the rest of a response for which there was no more room, so that some can finish
	ResultCopy               // the copies of a result on the way to the store
	Callback                 // a callback that was fetched from the store
	pacedWrite               // has no accounts, only holds
	kinds
)

// unlimited is more than any memory, and leaves room for arithmetic.
const unlimited = 1 << 50

// A rule has percentages, because floating-point arithmetic in each request lowers the clock of some processors: see bench/README.md.
type rule struct {
	// An account may hold percentOfFree of the free memory, and at most mostBytes, which also applies without a limit.
	percentOfFree, mostBytes int64
	// percentOfBudget is how much all accounts may hold together.
	percentOfBudget int64
	// work is the label of weir_memory_holds_total. It is empty if a lack of room is not worth reporting.
	work string
}

var rules = [kinds]rule{
	Request:      {1200, unlimited, 100, "request"},
	Forwarded:    {1200, unlimited, 100, ""},
	Buffer:       {100, unlimited, 50, ""},
	CallBuffer:   {100, unlimited, 3, ""},
	NewCall:      {100, 128 << 20, 75, "submission"},
	NewCallCopy:  {50, unlimited, 25, ""},
	Call:         {400, unlimited, 75, "call"},
	Response:     {300, unlimited, 100, ""},
	LastResponse: {100, unlimited, 100, "response"},
	ResultCopy:   {50, unlimited, 25, ""},
	Callback:     {100, 128 << 20, 100, "callback"},
	pacedWrite:   {work: "write"},
}

// Config configures a Budget. The zero value means that no limit is known.
type Config struct {
	// Measure is called by New and Run.
	Measure func() Usage
	// CachesWrites is true if the store is embedded.
	CachesWrites bool
	// Remedy says how the owner gives weir more memory.
	Remedy string
	Log    *slog.Logger
}

// Budget is the memory for all that grows with the load. It is safe for concurrent use.
type Budget struct {
	cfg Config
	// heap and sockets are the sums of all reservations.
	heap, sockets atomic.Int64
	byKind        [kinds]atomic.Int64
	measured      atomic.Pointer[measurement]

	writes     *rate.Limiter
	nearlyFull alarm

	holds  [kinds]atomic.Int64
	heldAt atomic.Pointer[time.Time] // when Run last found new holds
}

// New returns a Budget. Its size follows the measurements while Run runs.
func New(cfg Config) *Budget {
	b := &Budget{cfg: cfg, writes: rate.NewLimiter(0, maxPacedWrite)}
	b.measured.Store(&measurement{forRuntime: unlimited, size: unlimited, room: unlimited})
	b.nearlyFull.raise()
	if cfg.Measure != nil {
		b.resize(cfg.Measure(), 0)
	}
	return b
}

// reserved leaves out the part of the sockets' reservations that the measurement includes.
func (b *Budget) reserved(m *measurement) int64 {
	return b.heap.Load() + max(0, b.sockets.Load()-m.Sockets)
}

// Spare returns how much memory is left for what makes no reservation, such as the store. It may be negative.
func (b *Budget) Spare() int64 { return b.SpareBeside(0) }

// SpareBeside is Spare for a caller that holds so many bytes without a reservation. The measurement may miss them, because it
// is older, or because it takes them for a reservation that is not used yet.
func (b *Budget) SpareBeside(held int64) int64 {
	m := b.measured.Load()
	return m.room - b.reserved(m) - max(0, held-m.unreserved)
}

// Limit returns the memory limit, or 0 if it is unknown.
func (b *Budget) Limit() int64 { return b.measured.Load().Limit }

// Size is an amount of memory in bytes. Sockets is what the kernel's buffers may take.
type Size struct{ Heap, Sockets int64 }

// charged returns the part of s that counts for the limit.
func (b *Budget) charged(s Size) Size {
	if s.Sockets != 0 && !b.measured.Load().CountsSockets {
		s.Sockets = 0
	}
	return s
}

// Bytes returns how much of the budget s takes.
func (b *Budget) Bytes(s Size) int64 { return s.Heap + b.charged(s).Sockets }
