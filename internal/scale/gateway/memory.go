package gateway

import (
	"sync/atomic"

	"github.com/weir-run/weir/internal/http/proxy"
)

// ownMemory is the part of the memory limit that long bodies never get.
const ownMemory = 32 << 20

// transfers counts the memory that long bodies may take in buffers. Measuring it would be too late for a burst.
// The count is an upper bound, and what they leave of it is for the rest of weir.
type transfers struct {
	room int64 // 0 means no limit
	used atomic.Int64
}

// roomFor returns transfers.room for a memory limit.
func roomFor(limit int64) int64 { return max(limit-ownMemory, limit/2) }

// full reports whether new requests are rejected. The last quarter is for those that run already.
func (t *transfers) full() bool { return t.room > 0 && t.used.Load() >= t.room/4*3 }

func errNoMemory() *ErrorResponse {
	return newError(reasonResources, "weir has no memory left for further requests, because of long uploads and downloads; try again later, or raise its memory limit")
}

// reserve is Request.OnTransfer. A request counts with the largest size that it has reported.
func (inv *invocation) reserve(size int64) error {
	t := &inv.g.transfers
	if inv.waiter.Async { // its bodies are in memory, and have limits of their own
		return nil
	}
	for held := inv.reserved.Load(); size > held; held = inv.reserved.Load() {
		if inv.reserved.CompareAndSwap(held, size) && t.used.Add(size-held) > t.room && t.room > 0 {
			if proxy.Idempotent(inv.r.Method) {
				return errNoMemory()
			}
			return newError(reasonConnectionLost, "function %s may have handled the request, but weir has no memory left for its long body; raise weir's memory limit", inv.dispatcher.Name())
		}
	}
	return nil
}

func (inv *invocation) releaseMemory() {
	if held := inv.reserved.Load(); held > 0 {
		inv.g.transfers.used.Add(-held)
	}
}
