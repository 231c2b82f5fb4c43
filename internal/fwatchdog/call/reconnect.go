package call

import (
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

const (
	// A new connection costs several times as much as a rejection, and an overloaded pod has no CPU to
	// spare. So after connCloseBurst connections, it closes one per connCloseInterval.
	connCloseBurst    = 100
	connCloseInterval = 20 * time.Millisecond
)

// askClientToReconnect ends the HTTP/1 connection of a request that is rejected, or has waited for a slot. A Service balances
// connections, so the client would otherwise stay with this pod while others are idle.
func (c *Call) askClientToReconnect() {
	r := c.Request
	if r.ProtoMajor != 1 {
		return // a GOAWAY would fail other requests on the connection
	}
	if r.Header[contract.HeaderStartTime] != nil || c.fromMonitor {
		return // gateways and probes choose the pod themselves
	}
	if r.Close || c.chain.Draining() || slices.Equal(c.Header()["Connection"], connectionClose) {
		return // the connection ends anyway
	}
	if c.chain.closes.allow(time.Now()) {
		c.Header()["Connection"] = connectionClose
	}
}

// closeRateLimiter is a token bucket. It starts full.
type closeRateLimiter struct {
	mu     sync.Mutex
	fullAt time.Time
}

// allow takes a token if there is one. The bucket holds connCloseBurst tokens, and gains one per connCloseInterval.
func (l *closeRateLimiter) allow(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	refill := max(0, l.fullAt.Sub(now)) + connCloseInterval
	if refill > connCloseBurst*connCloseInterval {
		return false
	}
	l.fullAt = now.Add(refill)
	return true
}
