package observe

import (
	"net/netip"
	"slices"
	"strconv"
	"time"
)

// Connections reports the TCP connections of some ports, for package activity.
type Connections struct {
	kernel portKernel
	ports  []uint16
}

// portKernel is a kernel whose reports of closed sockets can be limited to those with one of the local ports.
type portKernel interface {
	kernel
	limitTo(ports []uint16) error
}

// Connection is one end of a TCP connection.
type Connection struct {
	ID          uint64
	Local, Peer netip.AddrPort
	Inode       string // "0" if no process has it
	Established bool
	HasData     bool          // the peer has sent some
	SinceData   time.Duration // since it last has
	// Awaited means that a client may wait: for a listener to accept it, or for a response or its rest.
	Awaited bool
}

func connectionOf(s *socket) Connection {
	awaited := s.dataIn > 0 && (s.state == stateEstablished || s.state == stateCloseWait && (s.unread > 1 || s.dataOut == 0 || s.sinceIn < s.sinceOut))
	if s.state == stateListen {
		awaited = s.unread > 0
	}
	return Connection{s.cookie, s.local, s.peer, strconv.FormatUint(uint64(s.inode), 10), s.state == stateEstablished, s.dataIn > 0, s.sinceIn,
		awaited}
}

// Lister lists sockets many times a second. Its zero value is ready.
type Lister struct {
	kernel sockDiag
	list   []Connection
}

// Read returns the listeners, and the connections too if that is asked for. They are valid until the next call.
func (b *Lister) Read(connections bool) ([]Connection, error) {
	b.list = b.list[:0]
	_, err := b.kernel.dump(!connections, func(s *socket) { b.list = append(b.list, connectionOf(s)) })
	return b.list, err
}

// OpenConnections returns nil if the kernel does not report sockets.
func OpenConnections() *Connections {
	if k := openPortKernel(); k != nil {
		return &Connections{kernel: k}
	}
	return nil
}

// Read returns both ends of the open connections to ports, and the accepting ends of those that were closed since
// the last Read with these ports. Of many hundreds of closed ones, it returns the first.
func (c *Connections) Read(ports []uint16) (open, closed []Connection) {
	if !slices.Equal(ports, c.ports) && c.kernel.limitTo(ports) == nil && c.kernel.subscribe(true) == nil {
		c.ports = ports
	}
	addTo := func(list *[]Connection) func(*socket) {
		return func(s *socket) {
			if s.state != stateListen && s.peer.Port() != 0 && (slices.Contains(ports, s.local.Port()) || slices.Contains(ports, s.peer.Port())) {
				*list = append(*list, connectionOf(s))
			}
		}
	}
	if len(ports) > 0 {
		_, _ = c.kernel.dump(false, addTo(&open))
		_ = c.kernel.closed(addTo(&closed))
	}
	return open, closed
}

// Close releases the socket on which the kernel reports.
func (c *Connections) Close() { c.kernel.close() }
