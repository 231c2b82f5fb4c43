package gateway

import (
	"sync/atomic"

	"github.com/weir-run/weir/internal/http/proxy"
)

// nonBodyMemoryReserve is the part of the memory limit that long bodies never get.
const nonBodyMemoryReserve = 32 << 20

// bodyMemoryBudget counts the memory that long bodies may take in buffers. Measuring the memory would be too late for a burst.
// The count is an upper bound, and the rest of weir uses the memory that the bodies do not need.
type bodyMemoryBudget struct {
	limit int64 // 0 means no limit
	used  atomic.Int64
}

// bodyMemoryLimit returns bodyMemory.limit for the memory limit of the process.
func bodyMemoryLimit(limit int64) int64 { return max(limit-nonBodyMemoryReserve, limit/2) }

// full reports whether new requests are rejected. The last quarter is for running requests.
func (t *bodyMemoryBudget) full() bool { return t.limit > 0 && t.used.Load() >= t.limit/4*3 }

func noMemoryError() *ErrorResponse {
	return newError(reasonOutOfResources, "weir has no memory left for further requests, because of long uploads and downloads; try again later, or raise its memory limit")
}

// reserveMemory is Request.OnTransfer. A request counts with the largest size that it has reported.
func (inv *invocation) reserveMemory(size int64) error {
	t := &inv.g.bodyMemory
	if inv.isAsync() { // the bodies of a call are in memory, and have limits of their own
		return nil
	}
	for held := inv.reserved.Load(); size > held; held = inv.reserved.Load() {
		if inv.reserved.CompareAndSwap(held, size) && t.used.Add(size-held) > t.limit && t.limit > 0 {
			if proxy.Idempotent(inv.r.Method) {
				return noMemoryError()
			}
			return newError(reasonConnectionLost, "function %s may have handled the request, but weir has no memory left for its long body; raise weir's memory limit", inv.dispatcher.Name())
		}
	}
	return nil
}

func (inv *invocation) releaseMemory() {
	if held := inv.reserved.Load(); held > 0 {
		inv.g.bodyMemory.used.Add(-held)
	}
}
