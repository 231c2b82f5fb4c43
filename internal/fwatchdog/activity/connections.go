package activity

import (
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

// connections reports the TCP connections of some ports.
type connections struct {
	kernel *sockdiag.Monitor
	ports  []uint16
}

// connection is one end of a TCP connection.
type connection struct {
	ID          uint64
	Local, Peer netip.AddrPort
	Inode       string // "0" if no process has it
	Established bool
	HasData     bool          // the peer has sent some
	SinceData   time.Duration // since it last has
	// Awaited means that a client may wait: for a listener to accept it, or for a response or its rest.
	Awaited bool
}

func connectionOf(s *sockdiag.TCP) connection {
	awaited := s.DataIn > 0 && (s.State == sockdiag.Established || s.State == sockdiag.CloseWait && (s.Unread > 1 || s.DataOut == 0 || s.SinceIn < s.SinceOut))
	if s.State == sockdiag.Listen {
		awaited = s.Unread > 0
	}
	return connection{s.Cookie, s.Local, s.Peer, strconv.FormatUint(uint64(s.Inode), 10), s.State == sockdiag.Established, s.DataIn > 0, s.SinceIn,
		awaited}
}

// lister lists sockets many times a second. Its zero value is ready.
type lister struct {
	kernel sockdiag.Client
	list   []connection
}

// Read returns the listeners, and the connections too if that is asked for. They are valid until the next call.
func (b *lister) Read(withConnections bool) ([]connection, error) {
	b.list = b.list[:0]
	err := b.kernel.EachTCP(!withConnections, func(s *sockdiag.TCP) { b.list = append(b.list, connectionOf(s)) })
	return b.list, err
}

// openConnections returns nil if the kernel does not report sockets.
func openConnections() *connections {
	kernel, err := sockdiag.OpenMonitor()
	if err != nil {
		return nil
	}
	return &connections{kernel: kernel}
}

// Read returns both ends of the open connections to ports, and the accepting ends of those that were closed since
// the last Read with these ports. Of many hundreds of closed ones, it returns the first.
func (c *connections) Read(ports []uint16) (open, closed []connection) {
	if !slices.Equal(ports, c.ports) && c.kernel.LimitTo(ports) == nil && c.kernel.Subscribe(true) == nil {
		c.ports = ports
	}
	addTo := func(list *[]connection) func(*sockdiag.TCP) {
		return func(s *sockdiag.TCP) {
			if s.State != sockdiag.Listen && s.Peer.Port() != 0 && (slices.Contains(ports, s.Local.Port()) || slices.Contains(ports, s.Peer.Port())) {
				*list = append(*list, connectionOf(s))
			}
		}
	}
	if len(ports) > 0 {
		_ = c.kernel.EachTCP(false, addTo(&open))
		_ = c.kernel.Closed(addTo(&closed))
	}
	return open, closed
}

// Close releases the socket on which the kernel reports.
func (c *connections) Close() { c.kernel.Close() }
