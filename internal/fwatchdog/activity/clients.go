package activity

import (
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// clients finds connections to the handler that come neither from it nor from this process. One without data from
// the client is only a check of the port. The kernel does not tell whose a closed connection was, so new ones are
// counted: if the handler has accepted more than this process has opened, the rest came from others.
type clients struct {
	kernel      *connections    // nil if it does not report them
	began, read time.Time       // the period, and the last Read
	known       map[uint64]bool // the open connections that were counted, or that are older than the period
	// accepted is the number of own dials before the period, plus its connections, less those that were reported.
	accepted int64
}

// promptClose is how soon after its last request a connection is closed if that is not delayed.
const promptClose = 250 * time.Millisecond

func (c *clients) begin(m *Meter, processes []proctable.Process) {
	c.end()
	if c.kernel = openConnections(); c.kernel == nil {
		return
	}
	_, c.accepted = m.Dials()
	c.began, c.read, c.known = time.Now(), time.Now(), map[uint64]bool{}
	open, _ := c.kernel.Read(m.ports(proctable.OpenSockets(processes...), ownSockets()))
	for _, conn := range open {
		c.known[conn.ID] = true
	}
}

func (c *clients) end() {
	if c.kernel != nil {
		c.kernel.Close()
	}
	*c = clients{}
}

func ownSockets() *proctable.Sockets {
	return proctable.OpenSockets(proctable.Process{PID: os.Getpid()})
}

// ports returns the handler's ports that count.
func (m *Meter) ports(handler, own *proctable.Sockets) (ports []uint16) {
	for _, l := range handler.TCPListeners() {
		if !own.Has(l.Inode) && m.Counts(l.Address.Port()) {
			ports = append(ports, l.Address.Port())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// usedPort returns a port that a client has used since the last call, or 0.
func (c *clients) usedPort(m *Meter, processes []proctable.Process) (used uint16) {
	if c.kernel == nil {
		return 0
	}
	handler, own := proctable.OpenSockets(processes...), ownSockets()
	ports := m.ports(handler, own)
	open, closed := c.kernel.Read(ports)
	inodes := map[[2]netip.AddrPort]string{}
	for _, conn := range open {
		inodes[[2]netip.AddrPort{conn.Local, conn.Peer}] = conn.Inode
	}
	var newest uint16
	for _, conn := range open {
		client, here := inodes[[2]netip.AddrPort{conn.Peer, conn.Local}]
		closing := !conn.Established || client == "0" || !here && conn.Peer.Addr().IsLoopback()
		switch {
		case !conn.HasData || !slices.Contains(ports, conn.Local.Port()):
		case handler.Has(client):
			c.known[conn.ID] = true
		case !c.known[conn.ID]:
			c.known[conn.ID], c.accepted, newest = true, c.accepted+1, conn.Local.Port()
		case !closing && !own.Has(client):
			used = conn.Local.Port()
		}
	}
	// A socket that the handler closes late, as Tomcat does, may be older than the period although no list had it.
	// Its SinceData ends at some time after the last Read.
	young := c.read.Sub(c.began) + promptClose
	c.read = time.Now()
	for _, conn := range closed {
		if !c.known[conn.ID] && conn.HasData && conn.SinceData < young {
			c.accepted, newest = c.accepted+1, conn.Local.Port()
		}
		delete(c.known, conn.ID)
	}
	if dials, _ := m.Dials(); c.accepted > dials {
		c.accepted, used = dials, newest
	}
	return used
}
