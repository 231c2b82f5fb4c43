package watchdog

import (
	"context"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

const (
	// memoryReleaseDelay is the time without new requests after which memory is released, and the interval of that check.
	memoryReleaseDelay = 5 * time.Second
	// The heap is collected after gcAllocThreshold was allocated, or after gcExitedGoroutinesThreshold have ended, as they
	// do with the connections of clients.
	gcAllocThreshold            = 1 << 20
	gcExitedGoroutinesThreshold = 16
	// The program's pages are released when more than maxResidentExecutableBytes are resident. The periodic work of the watchdog
	// alone maps less.
	maxResidentExecutableBytes = 2560 << 10
)

// memoryReleaser returns unused memory to the operating system. The runtime alone would keep the heap of the last
// load for minutes, and then let scrapes fill 8 MB.
type memoryReleaser struct {
	lastStart func() time.Time // of a request
	asleep    func() bool
	shrink    func() // drops buffers; nil if the heap is the handler's, and may be large
	soon      chan struct{}
}

// releaseSoon releases memory without waiting for memoryReleaseDelay.
func (m *memoryReleaser) releaseSoon() {
	select {
	case m.soon <- struct{}{}:
	default:
	}
}

func (m *memoryReleaser) run(ctx context.Context) {
	due, goroutines := allocatedBytes()+gcAllocThreshold, 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.soon:
			time.Sleep(20 * time.Millisecond) // not in the way of a request that follows at once
		case <-time.After(memoryReleaseDelay):
			if !m.asleep() && time.Since(m.lastStart()) < memoryReleaseDelay {
				continue
			}
		}
		total, running := allocatedBytes(), runtime.NumGoroutine()
		goroutines = max(goroutines, running)
		if m.shrink != nil && (total >= due || goroutines-running >= gcExitedGoroutinesThreshold) {
			due, goroutines = total+gcAllocThreshold, running
			m.shrink()
			runtime.GC() // a sync.Pool is empty after two collections
			debug.FreeOSMemory()
		}
		if proctable.ResidentFileBytes() > maxResidentExecutableBytes {
			proctable.ReleaseExecutablePages()
		}
	}
}

// limitGarbage returns the unused part of the heap to the operating system if that has reached a quarter of the free memory.
// With hundreds of scripts, the heap is large, and the runtime would let it triple: it does not know how little they leave.
func limitGarbage(freeBytes int64) {
	heap := []runtimemetrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/gc/heap/live:bytes"}}
	runtimemetrics.Read(heap)
	held := heap[0].Value.Uint64() + heap[1].Value.Uint64()
	live := heap[2].Value.Uint64()
	if int64(held)-int64(live) >= max(freeBytes/4, gcAllocThreshold) {
		debug.FreeOSMemory()
	}
}

// allocatedBytes returns how much has been allocated since the start.
func allocatedBytes() uint64 {
	sample := []runtimemetrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	runtimemetrics.Read(sample)
	return sample[0].Value.Uint64()
}
