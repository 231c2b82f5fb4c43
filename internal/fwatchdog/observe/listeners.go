package observe

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

const (
	// listenerMemory is how long a port stays inbound after its listener was last seen.
	listenerMemory = 30 * time.Second
	// unknownTime is how long a closed connection waits for a listener on its port to show up.
	unknownTime = time.Second
	// maxUnknown is the number of those connections, nearly all outbound, at which the listeners are read early.
	maxUnknown = 512
)

// listeners tells inbound connections from outbound ones, which the kernel reports alike.
type listeners struct {
	seen    map[uint16]time.Time // by port, which bounds it
	unknown []closing
}

// closing is a closed connection.
type closing struct {
	sockdiag.TCP
	at time.Time
}

// add records a listener, and returns the closed connections that turn out to be inbound.
func (l *listeners) add(port uint16, now time.Time) (inbound []closing) {
	if !l.has(port) {
		l.unknown = slices.DeleteFunc(l.unknown, func(c closing) bool {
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

func (l *listeners) crowded() bool { return len(l.unknown) >= maxUnknown }

// discard forgets the connections on unknown ports. Call it after all listeners were added.
func (l *listeners) discard() { l.unknown = l.unknown[:0] }

// expire is called after a dump.
func (l *listeners) expire(now time.Time) {
	l.unknown = slices.DeleteFunc(l.unknown, func(c closing) bool { return now.Sub(c.at) > unknownTime })
	for port, at := range l.seen {
		if now.Sub(at) > listenerMemory {
			delete(l.seen, port)
		}
	}
}
