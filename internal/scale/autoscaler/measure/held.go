package measure

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// A pod holds back a request that has a slot until there are resources for it, and the handler is awake. Scaling counts
// such a request as running, but explanations show it as waiting.

// minRequestsWaitingForMemory is the mean number of requests that a pod must hold for memory before that is reported. The
// short holds while a guard measures a route stay below it.
const minRequestsWaitingForMemory = 0.5

// minScarceMemoryUsage is the share of its memory that a pod must use before that counts as the cause of a wait.
const minScarceMemoryUsage = 0.25

// HasAmpleMemory reports whether most of the pod's memory is free, and always has been. Its guard may still hold the first
// requests while it learns what they need, but a higher limit would not change that.
func (c PodCounters) HasAmpleMemory() bool {
	highest := max(c.MemoryUsage, c.MemoryPeak.Cold)
	return c.MemoryUsage > 0 && highest < minScarceMemoryUsage && c.Shortage != contract.ResourceMemory
}

// MemoryWait describes when a pod last held requests because of its memory.
type MemoryWait struct {
	At time.Time `json:"at"`
	// IdleBytes belongs to no request, and RequestBytes is the most that one request has needed.
	// They are 0 if they are unknown.
	IdleBytes    int64 `json:"idleBytes"`
	RequestBytes int64 `json:"requestBytes"`
}

// findMemoryWait returns the wait in the pod with the largest need, or else the previous one, until that is a minute old.
func (c *reading) findMemoryWait() (w MemoryWait) {
	for uid, now := range c.Counters {
		if now.HasAmpleMemory() {
			continue
		}
		last, known := c.last.pods[uid]
		span := max(policy.TickInterval, now.At.Sub(last.At)).Seconds()
		if known && now.MemorySeconds-last.MemorySeconds >= minRequestsWaitingForMemory*span && now.RequestBytes >= w.RequestBytes {
			w = MemoryWait{c.Now, now.IdleBytes, now.RequestBytes}
		}
	}
	if previous := c.last.memoryWait; w.At.IsZero() && c.Now.Sub(previous.At) < time.Minute {
		return previous
	}
	return w
}
