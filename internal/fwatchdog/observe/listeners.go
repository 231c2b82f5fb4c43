package observe

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

const (
	// listenerTTL is how long a port stays inbound after its listener was last seen.
	listenerTTL = 30 * time.Second
	// unknownPortTTL is how long a closed connection waits for a listener on its port to show up.
	unknownPortTTL = time.Second
	// maxUnknownPortConns is the number of those connections, nearly all outbound, at which the listeners are read early.
	maxUnknownPortConns = 512
)

// listeners tells inbound connections from outbound ones, which the kernel reports alike.
type listeners struct {
	seen    map[uint16]time.Time // by port, which bounds it
	unknown []closedConn
}

type closedConn struct {
	sockdiag.TCPSocket
	at time.Time
}

// add records a listener, and returns the closed connections that turn out to be inbound.
func (l *listeners) add(port uint16, now time.Time) (inbound []closedConn) {
	if !l.has(port) {
		l.unknown = slices.DeleteFunc(l.unknown, func(c closedConn) bool {
			if c.Local.Port() == port {
				inbound = append(inbound, c)
			}
			return c.Local.Port() == port
		})
	}
	l.seen[port] = now
	return inbound
}

func (l *listeners) has(port uint16) bool {
	_, ok := l.seen[port]
	return ok
}

func (l *listeners) hasTooManyUnknownPortConns() bool { return len(l.unknown) >= maxUnknownPortConns }

// discardUnknownPortConns forgets the connections on unknown ports. Call it after all listeners were added.
func (l *listeners) discardUnknownPortConns() { l.unknown = l.unknown[:0] }

// expire is called after a dump.
func (l *listeners) expire(now time.Time) {
	l.unknown = slices.DeleteFunc(l.unknown, func(c closedConn) bool { return now.Sub(c.at) > unknownPortTTL })
	for port, at := range l.seen {
		if now.Sub(at) > listenerTTL {
			delete(l.seen, port)
		}
	}
}
