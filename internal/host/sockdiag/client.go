package sockdiag

import (
	"encoding/binary"
	"math"
	"net/netip"
	"syscall"
	"time"
)

// kernelTimeout limits the wait for a part of a dump, and for the event of the self-test.
const kernelTimeout = 2 * time.Second

// Client lists sockets many times a second, for one goroutine at a time. Its zero value is ready.
type Client struct {
	buffer [32 << 10]byte // the kernel's largest datagram
	socket TCPSocket
}

// EachTCP visits the listeners and then the open connections. A socket is valid during its visit.
func (c *Client) EachTCP(onlyListeners bool, visit func(*TCPSocket)) error {
	states := uint32(1 << StateListen) // the kernel reports listeners first
	if !onlyListeners {
		states |= 1<<StateEstablished | 1<<StateFinWait1 | 1<<StateFinWait2 | 1<<StateCloseWait | 1<<StateLastAck | 1<<StateClosing
	}
	q := tcpQuery(states, 0)
	q.body[3], q.timeout = 1<<(attributeInfo-1), kernelTimeout
	return q.run(c.buffer[:], func(report []byte) error { return c.socket.parse(report, visit) })
}

// tcpQuery asks for the sockets with a local port, or with any for 0. TCPDIAG_GETSOCK with an inet_diag_req gets IPv4
// and IPv6 in one walk through the node's hash table. SOCK_DIAG_BY_FAMILY would need two.
func tcpQuery(states uint32, port uint16) query {
	body := make([]byte, 60)
	binary.BigEndian.PutUint16(body[4:], port)
	nativeEndian.PutUint32(body[52:], states)
	return query{kind: messageGetSock, body: body}
}

// Listener is a TCP socket that accepts connections.
type Listener struct {
	Address     netip.AddrPort // as it was bound, which may be IPv4 within IPv6
	User, Inode uint32
}

// TCPListeners returns those on a port, or all for 0. It never waits, and also works with kernels that are too old for
// EachTCP.
func TCPListeners(port uint16) ([]Listener, error) {
	var found []Listener
	add := func(report []byte) error {
		m := inetReport(report)
		if !m.valid() {
			return errMalformed
		}
		found = append(found, Listener{Address: m.local(), User: m.user(), Inode: m.inode()})
		return nil
	}
	if err := tcpQuery(1<<StateListen, port).run(make([]byte, 8<<10), add); err != nil {
		return nil, err
	}
	return found, nil
}

// ListenerAt returns the inode of a listener that a connection to the address would reach. It is much faster than
// TCPListeners, but of several with SO_REUSEPORT it finds only one.
func ListenerAt(address netip.AddrPort) (inode uint32, err error) {
	inode, _, err = SocketAt(address, netip.AddrPort{})
	return inode, err
}

// SocketAt returns the inode and the user of the connection from local to peer; for the zero peer, of a listener.
func SocketAt(local, peer netip.AddrPort) (inode, user uint32, err error) {
	err = findTCP(local, peer, func(m inetReport) { inode, user = m.inode(), m.user() })
	return inode, user, err
}

// IsOrphan reports whether the program has closed its connection from local to peer, but the kernel still has data to send.
// It returns false if there is no such socket in this network namespace, or the system does not tell.
func IsOrphan(local, peer netip.AddrPort) (isOrphan bool) {
	_ = findTCP(unmap(local), unmap(peer), func(m inetReport) { isOrphan = m.state() == StateFinWait1 && m.inode() == 0 })
	return isOrphan
}

// findTCP calls visit with the report of the socket from local to peer, or returns an error.
func findTCP(local, peer netip.AddrPort, visit func(inetReport)) error {
	body := [56]byte{familyIPv6, syscall.IPPROTO_TCP} // inet_diag_req_v2
	if local.Addr().Is4() {
		body[0] = familyIPv4
	}
	binary.BigEndian.PutUint16(body[8:], local.Port())
	binary.BigEndian.PutUint16(body[10:], peer.Port())
	copy(body[12:], local.Addr().AsSlice())
	copy(body[28:], peer.Addr().AsSlice())
	nativeEndian.PutUint64(body[48:], math.MaxUint64) // any cookie
	var buffer [1 << 10]byte
	return query{kind: messageByFamily, body: body[:], single: true}.run(buffer[:], func(report []byte) error {
		if !inetReport(report).valid() {
			return errMalformed
		}
		if inetReport(report).peer().Port() != peer.Port() { // the kernel falls back to a listener
			return syscall.ENOENT
		}
		visit(report)
		return nil
	})
}
