package activity

import (
	"sync"

	"github.com/weir-run/weir/internal/host/proctable"
)

// arrivalWatcher keeps a tripwire at the doors of which the kernel has no record, except while a health check is in the
// handler: nginx may pass that on to PHP. Its methods are safe for concurrent use.
type arrivalWatcher struct {
	mu     sync.Mutex
	owners *proctable.Sockets
	doors  []socket
	wire   *arrivalCounter
	dials  int64 // the beginnings and ends of this process's connections, before the wire was laid
	rings  int
}

type arrivals struct {
	count int
	at    listenAddress
}

// watch returns how many visitors the present doors have had, and the first of those doors. It goes on with new ones.
func (b *arrivalWatcher) watch(h Handler, owners *proctable.Sockets, doors []socket) (r arrivals) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removeWire(h)
	if b.rings > 0 {
		r = arrivals{b.rings, b.doors[0].listenAddress}
	}
	b.owners, b.doors, b.rings = owners, doors, 0
	b.layWire(h)
	return r
}

// NoteCheck must follow each change of Checking. Any goroutine may call it, also for nil.
func (m *Meter) NoteCheck() {
	if m == nil {
		return
	}
	m.bell.mu.Lock()
	defer m.bell.mu.Unlock()
	m.bell.removeWire(m.Handler)
	m.bell.layWire(m.Handler)
}

func (b *arrivalWatcher) layWire(h Handler) {
	if len(b.doors) > 0 && !h.Checking() {
		b.dials = h.visits().dials
		b.wire = layTripwire(b.owners, b.doors)
	}
}

func (b *arrivalWatcher) removeWire(h Handler) {
	if arrivals := b.wire.remove(); arrivals > 0 && b.dials == h.visits().dials {
		b.rings += arrivals
	}
	b.wire = nil
}
