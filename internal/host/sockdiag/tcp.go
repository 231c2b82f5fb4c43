package sockdiag

import (
	"encoding/binary"
	"net/netip"
	"time"
)

// TCPSocket is the kernel's report of one TCP socket.
type TCPSocket struct {
	Cookie      uint64 // unique while the kernel runs
	Local, Peer netip.AddrPort
	State       uint8
	Inode, User uint32
	Counters
	// Unread bytes wait for the application; Unacked bytes were written by it, and wait for the peer.
	// For a listener, they are the length of its queue and its backlog.
	Unread, Unacked uint32
	Acked           uint64 // bytes, and 1 for a FIN
	// The time since the last data in each direction, and since the last acknowledgment from the peer.
	// Each begins with the connection, and has the steps of the kernel's clock: 1 to 10 ms.
	SinceIn, SinceOut, SinceAck time.Duration
	RTT                         time.Duration
}

// Aborted reports whether this side has ended the connection with SO_LINGER 0, or has failed to connect. Linux then
// clears the peer's port, the counters and SinceIn (tcp_disconnect), so any data may have been exchanged.
func (s *TCPSocket) Aborted() bool { return s.Peer.Port() == 0 && !s.Peer.Addr().IsUnspecified() }

// Counters are totals since a connection began.
type Counters struct {
	In, Out         uint64 // bytes; In has 1 more after the peer's FIN
	DataIn, DataOut uint32 // segments with data
	AllIn, AllOut   uint32 // all segments
}

// Minus returns what was added since old.
func (c Counters) Minus(old Counters) Counters {
	return Counters{c.In - old.In, c.Out - old.Out, c.DataIn - old.DataIn, c.DataOut - old.DataOut, c.AllIn - old.AllIn, c.AllOut - old.AllOut}
}

// The values of TCP.State, from Linux's tcp_states.h.
const (
	StateEstablished = 1
	StateFinWait1    = 4
	StateFinWait2    = 5
	StateClose       = 7
	StateCloseWait   = 8
	StateLastAck     = 9
	StateListen      = 10
	StateClosing     = 11
)

// From Linux's socket.h and inet_diag.h.
const (
	familyIPv4    = 2
	familyIPv6    = 10
	attributeInfo = 2

	inetDiagMsgSize = 72  // of inet_diag_msg
	tcpInfoSize     = 216 // of tcp_info up to tcpi_bytes_retrans, which Linux 4.19 has added
)

// inetReport is an inet_diag_msg with its attributes.
type inetReport []byte

func (m inetReport) valid() bool {
	return len(m) >= inetDiagMsgSize && (m[0] == familyIPv4 || m[0] == familyIPv6)
}

func (m inetReport) local() netip.AddrPort { return m.address(m[8:], m[4:]) }
func (m inetReport) peer() netip.AddrPort  { return m.address(m[24:], m[6:]) }
func (m inetReport) state() uint8          { return m[1] }
func (m inetReport) user() uint32          { return nativeEndian.Uint32(m[64:]) }
func (m inetReport) inode() uint32         { return nativeEndian.Uint32(m[68:]) }

func (m inetReport) address(ip, port []byte) netip.AddrPort {
	if m[0] == familyIPv4 {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(ip)), binary.BigEndian.Uint16(port))
	}
	return netip.AddrPortFrom(netip.AddrFrom16([16]byte(ip)), binary.BigEndian.Uint16(port))
}

func unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// parse fills s and calls visit with it. It skips a socket without tcp_info, which is what remains of a closed connection.
func (s *TCPSocket) parse(m inetReport, visit func(*TCPSocket)) error {
	if !m.valid() {
		return errMalformed
	}
	info, err := findAttribute(m[inetDiagMsgSize:], attributeInfo)
	if err != nil || len(info) < tcpInfoSize {
		return err
	}
	u32 := func(at int) uint32 { return nativeEndian.Uint32(info[at:]) }
	u64 := func(at int) uint64 { return nativeEndian.Uint64(info[at:]) }
	ms := func(at int) time.Duration { return time.Duration(max(0, int32(u32(at)))) * time.Millisecond }
	*s = TCPSocket{
		Cookie: uint64(nativeEndian.Uint32(m[44:])) | uint64(nativeEndian.Uint32(m[48:]))<<32,
		Local:  unmap(m.local()), Peer: unmap(m.peer()), State: m.state(), Inode: m.inode(), User: m.user(),
		Unread: nativeEndian.Uint32(m[56:]), Unacked: nativeEndian.Uint32(m[60:]), Acked: u64(120),
		Counters: Counters{In: u64(128), Out: u64(200) - u64(208), AllOut: u32(136), AllIn: u32(140), DataIn: u32(152), DataOut: u32(156)},
		SinceOut: ms(44), SinceIn: ms(52), SinceAck: ms(56), RTT: time.Duration(u32(68)) * time.Microsecond,
	}
	if s.Aborted() {
		s.SinceIn = 0 // data may have come until the end
	}
	visit(s)
	return nil
}
