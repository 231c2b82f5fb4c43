package autoscaler

import (
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
)

// A pod holds back a request that has a slot until there are resources for it, and the handler is awake. Scaling counts
// such a request as running, but explanations show it as waiting.

// minRequestsWaitingForMemory is the mean number of requests that a pod must hold for memory before that is reported. The
// short holds while a guard measures a route stay below it.
const minRequestsWaitingForMemory = 0.5

// MemoryWait describes when a pod last held requests because of its memory.
type MemoryWait struct {
	At time.Time `json:"at"`
	// IdleBytes belongs to no request, and RequestBytes is the most that one request has needed.
	// They are 0 if they are unknown.
	IdleBytes    int64 `json:"idleBytes"`
	RequestBytes int64 `json:"requestBytes"`
}

// meanWaitingForMemory is the mean number of held requests between two readings. An older fwatchdog has only the present one.
func meanWaitingForMemory(last, now scrape.Counters) float64 {
	if now.HeldSeconds == 0 {
		return now.Held
	}
	return max(0, now.HeldSeconds-last.HeldSeconds) / now.At.Sub(last.At).Seconds()
}

// memoryWait returns the wait in the pod with the largest need, or else previous, until that is a minute old.
// It must be called before saveReadings.
func (c *demandCollector) memoryWait(previous MemoryWait) (w MemoryWait) {
	for uid, now := range c.read {
		last, known := c.t.pods[uid]
		span := max(TickInterval, now.At.Sub(last.At)).Seconds()
		if known && now.MemorySeconds-last.MemorySeconds >= minRequestsWaitingForMemory*span && now.RequestBytes >= w.RequestBytes {
			w = MemoryWait{c.now, now.IdleBytes, now.RequestBytes}
		}
	}
	if w.At.IsZero() && c.now.Sub(previous.At) < time.Minute {
		return previous
	}
	return w
}
