package memory

import (
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// Config configures a Budget. The zero value means that no limit is known.
type Config struct {
	// Measure is called by New and Run.
	Measure func() Usage
	// GoLimit is the GOMEMLIMIT that the user has set, or 0. The budget stays within it, as within the limit of a cgroup.
	GoLimit int64
	// CachesWrites is true if the store is embedded, and so keeps what is written in this process's memory for a while.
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

	holds  [works]atomic.Int64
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

// reserved returns the sum of all reservations. What the sockets really use has already made the budget smaller, so only the
// rest of their reservations counts.
func (b *Budget) reserved(m *measurement) int64 {
	return b.heap.Load() + max(0, b.sockets.Load()-m.Sockets)
}

// Spare returns how much memory is left for what makes no reservation, such as the store. It may be negative.
func (b *Budget) Spare() int64 { return b.SpareBeside(0) }

// SpareBeside is Spare for a caller that knows that it holds so many bytes without a reservation. They count even if the last
// measurement has found fewer: it may be older, and reservations that are larger than their use hide other memory from it.
func (b *Budget) SpareBeside(held int64) int64 {
	m := b.measured.Load()
	return m.room - b.reserved(m) - max(0, held-m.unreserved)
}

// SpareForReads is SpareBeside for a cache of the store that holds so many bytes. The reservations of queries count as spare.
// They would otherwise shrink the cache just when it is needed, and then last even longer.
func (b *Budget) SpareForReads(held int64) int64 { return b.SpareBeside(held) + b.byKind[Read].Load() }

// Limit returns the memory limit, or 0 if it is unknown. It includes Config.GoLimit.
func (b *Budget) Limit() int64 { return b.measured.Load().Limit }

// HardLimit returns the limit at which the kernel kills the process, or 0 if it is unknown.
func (b *Budget) HardLimit() int64 { return b.measured.Load().hardLimit }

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
