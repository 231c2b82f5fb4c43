package activity

import "github.com/weir-run/weir/internal/host/sockdiag"

// KnownListeners remembers where a handler has listened, for as long as a connection is left there. A server for one client,
// such as a debugger, closes its listener, and its connection then looks like an outgoing one. The zero value has none.
type KnownListeners struct{ known map[listenAddress]bool }

// RecordListeners looks at the listeners now, in case they close before the first measurement.
func (h WatchedHandler) RecordListeners() {
	_ = socketsOf(h.Processes(), h.Listeners).read(new(sockdiag.Client), false)
}

func (d *KnownListeners) update(s *sockets) {
	d.known = map[listenAddress]bool{}
	for _, l := range s.listeners {
		d.known[l.listenAddress] = true
	}
	for _, c := range s.connections {
		d.known[c.listenAddress] = true
	}
}
