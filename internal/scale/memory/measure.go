package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/resource"
)

const (
	// The margin is baseMargin plus 1/marginDivisor of the memory. It is for the program's code, the page cache, and what the
	// kernel takes between two measurements.
	baseMargin    = 12 << 20
	marginDivisor = 32
	// Garbage gets 1/garbageDivisor of the rest, and at least minGarbage. With less, the collector would run all the time.
	garbageDivisor = 8
	minGarbage     = 16 << 20
	// The runtime does not keep its limit while a collection waits for a thread that busy processors do not run, and large
	// results make much garbage in that time. So the limit leaves lateGarbage free, as far as the live memory allows.
	lateGarbage = 24 << 20
	// The budget is at least 1/minSizeDivisor of the limit, so that work goes on beside a large store, or functions that fill a shared cgroup.
	minSizeDivisor = 16
	// Measurements are busyInterval apart while 1/busyDivisor of the budget is in use, and otherwise idleInterval.
	busyInterval = 25 * time.Millisecond
	idleInterval = time.Second
	busyDivisor  = 8
	// Only a collection shows that memory is free again, and a weir that holds all work back makes no garbage that would start
	// one. So while work is held back, Run starts one if the last is older than maxLiveAge.
	maxLiveAge = 2 * time.Second
)

// Usage is what the operating system says of this process.
type Usage = resource.OwnMemory

// A measurement has the steps from the limit to the size of the budget, as in the package comment.
type measurement struct {
	Usage
	// hardLimit is that of the cgroup or machine. Usage.Limit is lower if GOMEMLIMIT leaves the runtime less.
	hardLimit int64
	// forRuntime is what Go's runtime may take.
	forRuntime int64
	// unreserved is the live memory beyond the reservations.
	unreserved int64
	// room is what garbage and unreserved leave of forRuntime. It may be negative.
	room int64
	// size is the budget: room, but at least 1/minSizeDivisor of the limit.
	size int64
}

func garbageRoom(forRuntime int64) int64 { return max(minGarbage, forRuntime/garbageDivisor) }

// storeMargin is for the embedded store, which takes a whole block at once, also while the runtime is at its limit. It
// begins above 64 MiB, because less memory could not spare it.
func (b *Budget) storeMargin(limit int64) int64 {
	if !b.cfg.CachesWrites {
		return 0
	}
	return min(storeBlockSize, max(0, limit-64<<20)/8)
}

// withMargin returns the limit that leaves the runtime so many bytes.
func withMargin(forRuntime int64) int64 {
	return (forRuntime + baseMargin) * marginDivisor / (marginDivisor - 1)
}

// resize applies a measurement. unreserved is the runtime's live memory beyond the reservations.
func (b *Budget) resize(u Usage, unreserved int64) *measurement {
	m := &measurement{Usage: u, hardLimit: u.Limit, forRuntime: unlimited, unreserved: unreserved, room: unlimited, size: unlimited}
	if u.Limit > 0 {
		if b.cfg.GoLimit > 0 && b.cfg.GoLimit < u.Limit {
			m.Limit = min(u.Limit, withMargin(b.cfg.GoLimit))
		}
		available := min(m.Limit, min(u.Limit, u.Resident+u.Free)-b.storeMargin(u.Limit))
		m.forRuntime = available - baseMargin - available/marginDivisor
		m.room = m.forRuntime - garbageRoom(m.forRuntime) - unreserved
		m.size = max(m.room, m.Limit/minSizeDivisor-min(u.Sockets, b.sockets.Load()))
	}
	b.measured.Store(m)
	return m
}

// runtimeLimit returns the memory limit for the runtime when so many bytes are live.
func (m *measurement) runtimeLimit(live int64) int64 {
	needed := live + live/garbageDivisor + minGarbage
	// If other processes have taken the memory, forRuntime can be less than the live memory. Collecting all the time would
	// not help then, so garbage keeps its room while weir uses less than half of the limit.
	most := max(m.forRuntime, m.Limit/2)
	return max(m.forRuntime-lateGarbage, min(needed, most))
}

// Run measures until ctx ends. It also sets the memory limit of the runtime, so that garbage stays within the present limit.
func (b *Budget) Run(ctx context.Context) error {
	if b.Limit() == 0 {
		return nil
	}
	usersLimit := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(usersLimit)
	heap, report := newHeapWatcher(b), reporter{budget: b}
	m, measuredAt, runtimeLimit := b.measured.Load(), time.Now(), usersLimit
	u := b.cfg.Measure()
	for wait.Sleep(ctx, busyInterval) == nil {
		isBusy := func() bool { return heap.unreserved+b.reserved(m) > m.size/busyDivisor }
		if b.reserved(m) <= m.size/busyDivisor {
			heap.await(ctx)
		}
		heap.update()
		now := time.Now()
		if isBusy() || now.Sub(measuredAt) >= idleInterval {
			u = b.cfg.Measure()
			measuredAt = now
		}
		m = b.resize(u, heap.unreserved)
		if m.isNearlyFull(heap.live) {
			b.nearlyFull.raise()
		}
		limit := min(usersLimit, m.runtimeLimit(heap.lasting))
		// The measurements vary a little all the time, and such changes are not worth passing on.
		if step := limit / 128; limit < runtimeLimit-step || limit-step > runtimeLimit {
			debug.SetMemoryLimit(limit)
			runtimeLimit = limit
		}
		if report.update(now) && now.Sub(heap.at) > maxLiveAge {
			heap.at = now
			go runtime.GC()
		}
	}
	return nil
}

// heapWatcher compares the live memory with the reservations, right after a collection. The resident size would include the garbage.
type heapWatcher struct {
	budget *Budget
	// collected is signaled some time after a collection, and wakes an idle Run. A busy Run polls instead, because the signal
	// can be late by a whole collection.
	collected chan struct{}

	at               time.Time
	cycle            uint64
	live, unreserved int64
	// lasting is the lower of the last two values of live, each of which includes the garbage that was made during its collection.
	lasting int64
	// leastLive is the lowest value of live so far, which is that of an idle weir. unreserved never falls below it: if
	// reservations are larger than their use, live minus reserved is too low.
	leastLive int64
}

func newHeapWatcher(b *Budget) *heapWatcher {
	h := &heapWatcher{budget: b, collected: make(chan struct{}, 1), leastLive: unlimited}
	h.update()
	h.watchNextCollection()
	return h
}

func (h *heapWatcher) watchNextCollection() {
	runtime.AddCleanup(new(*int), func(collected chan struct{}) { collected <- struct{}{} }, h.collected)
}

// await returns after a collection, or after idleInterval.
func (h *heapWatcher) await(ctx context.Context) {
	select {
	case <-h.collected:
		h.watchNextCollection()
	case <-time.After(idleInterval):
	case <-ctx.Done():
	}
}

// update takes the result of a new collection, if there is one.
func (h *heapWatcher) update() {
	if live, cycle := liveMemory(); cycle != h.cycle {
		h.lasting = min(h.live, live)
		h.at, h.cycle, h.live, h.leastLive = time.Now(), cycle, live, min(h.leastLive, live)
		h.unreserved = max(h.leastLive, live-h.budget.heap.Load())
	}
}

// liveMemory returns the runtime's memory without garbage, as of the last collection, and the number of that collection.
func liveMemory() (bytes int64, cycle uint64) {
	samples := []metrics.Sample{
		{Name: "/gc/cycles/total:gc-cycles"},
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/memory/classes/other:bytes"},
		{Name: "/memory/classes/metadata/other:bytes"}, {Name: "/memory/classes/metadata/mspan/inuse:bytes"},
	}
	metrics.Read(samples)
	for _, part := range samples[1:] {
		bytes += int64(part.Value.Uint64())
	}
	return bytes, samples[0].Value.Uint64()
}
