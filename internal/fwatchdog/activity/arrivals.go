package activity

import (
	"sync"

	"github.com/weir-run/weir/internal/host/proctable"
)

// arrivalWatcher keeps an arrivalCounter at the listeners of which the kernel has no record, except while a health check is in the
// handler: nginx may pass that on to PHP. Its methods are safe for concurrent use.
type arrivalWatcher struct {
	mu        sync.Mutex
	owners    *proctable.Sockets
	addresses []socket
	counter   *arrivalCounter
	dials     int64 // the beginnings and ends of this process's connections, before the counter was laid
	rings     int
}

type arrivalCount struct {
	count int
	at    listenAddress
}

// takeCountAndRewatch returns how many visitors the present listeners have had, and the first of those listeners. It goes on with new ones.
func (b *arrivalWatcher) takeCountAndRewatch(h WatchedHandler, owners *proctable.Sockets, addresses []socket) (r arrivalCount) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stopCounter(h)
	if b.rings > 0 {
		r = arrivalCount{b.rings, b.addresses[0].listenAddress}
	}
	b.owners, b.addresses, b.rings = owners, addresses, 0
	b.startCounter(h)
	return r
}

// OnHealthCheckChanged must follow each change of Checking. Any goroutine may call it, also for nil.
func (m *Meter) OnHealthCheckChanged() {
	if m == nil {
		return
	}
	m.watcher.mu.Lock()
	defer m.watcher.mu.Unlock()
	m.watcher.stopCounter(m.WatchedHandler)
	m.watcher.startCounter(m.WatchedHandler)
}

func (b *arrivalWatcher) startCounter(h WatchedHandler) {
	if len(b.addresses) > 0 && !h.Checking() {
		b.dials = h.watchdogTraffic().dials
		b.counter = startArrivalCounter(b.owners, b.addresses)
	}
}

func (b *arrivalWatcher) stopCounter(h WatchedHandler) {
	if arrivals := b.counter.stopAndCount(); arrivals > 0 && b.dials == h.watchdogTraffic().dials {
		b.rings += arrivals
	}
	b.counter = nil
}
