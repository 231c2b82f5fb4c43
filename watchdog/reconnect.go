package watchdog

import (
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
)

const (
	// A new connection costs several times as much as a rejection, and an overloaded pod has no CPU to
	// spare. So after closeBurst connections, it closes one per closeInterval.
	closeBurst    = 100
	closeInterval = 20 * time.Millisecond
	// goAwayInterval is longer than a client needs to reconnect, so that no call crosses two GOAWAYs.
	goAwayInterval = 100 * time.Millisecond
)

// askToReconnect makes the rejection of r end its connection. A Service balances connections, so the
// client would otherwise stay with this pod while others are idle.
func (w *Watchdog) askToReconnect(ww *response, r *http.Request) {
	if r.Header[contract.HeaderStartTime] != nil || w.probes.match(r) {
		return // gateways and probes choose the pod themselves
	}
	if r.Close || w.health.State() == health.Draining {
		return // the connection ends anyway
	}
	if stream, ok := ww.ResponseWriter.(*streamResponse); ok {
		stream.goAway = w.goAways.allow(time.Now(), goAwayInterval, 1)
	} else if w.closes.allow(time.Now(), closeInterval, closeBurst) {
		ww.Header()["Connection"] = connectionClose
	}
}

// rateLimit is a token bucket. It starts full.
type rateLimit struct {
	mu     sync.Mutex
	fullAt time.Time
}

// allow takes a token if there is one. The bucket holds burst tokens, and gains one per interval.
func (l *rateLimit) allow(now time.Time, interval time.Duration, burst int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	refill := max(0, l.fullAt.Sub(now)) + interval
	if refill > time.Duration(burst)*interval {
		return false
	}
	l.fullAt = now.Add(refill)
	return true
}
