package observe

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"syscall"
	"time"
)

var errMalformed = errors.New("the kernel's report of a socket is malformed")

// socket is the kernel's report of one TCP socket.
type socket struct {
	cookie      uint64 // unique while the kernel runs
	local, peer netip.AddrPort
	state       uint8
	inode       uint32
	counters
	// unread bytes wait for the application; unacked bytes were written by it, and wait for the peer.
	unread, unacked uint32
	acked           uint64 // bytes, and 1 for a FIN
	// The time since the last data in each direction, and since the last acknowledgment from the peer.
	// Each begins with the connection, and has the steps of the kernel's clock: 1 to 10 ms.
	sinceIn, sinceOut, sinceAck time.Duration
	rtt                         time.Duration
}

// wiped reports whether the pod has ended the connection with SO_LINGER 0, or has failed to connect. Linux then
// clears the peer's port, the counters and sinceIn (tcp_disconnect), so any data may have been exchanged.
func (s *socket) wiped() bool { return s.peer.Port() == 0 && !s.peer.Addr().IsUnspecified() }

// counters are totals since a connection began.
type counters struct {
	in, out         uint64 // bytes; in has 1 more after the peer's FIN
	dataIn, dataOut uint32 // segments with data
	allIn, allOut   uint32 // all segments
}

func (c counters) minus(old counters) counters {
	return counters{c.in - old.in, c.out - old.out, c.dataIn - old.dataIn, c.dataOut - old.dataOut, c.allIn - old.allIn, c.allOut - old.allOut}
}

// From Linux's tcp_states.h, netlink.h, sock_diag.h and inet_diag.h. The parser builds on every system.
const (
	stateEstablished = 1
	stateFinWait1    = 4
	stateFinWait2    = 5
	stateClose       = 7
	stateCloseWait   = 8
	stateLastAck     = 9
	stateListen      = 10
	stateClosing     = 11

	messageError, messageDone       = 2, 3
	messageGetSock, messageByFamily = 18, 20
	familyIPv4, familyIPv6          = 2, 10
	attributeInfo                   = 2

	headerSize = 16  // of nlmsghdr
	diagSize   = 72  // of inet_diag_msg
	infoSize   = 216 // of tcp_info up to tcpi_bytes_retrans, which Linux 4.19 has added
)

var native = binary.NativeEndian

// parseMessages calls visit for each socket in a netlink datagram, and reports whether it ends a dump. The
// socket is valid during the call. Sockets without tcp_info, which is what remains of closed connections, are skipped.
func parseMessages(b []byte, s *socket, visit func(*socket)) (done bool, err error) {
	for len(b) > 0 {
		if len(b) < headerSize || native.Uint32(b) < headerSize || uint64(native.Uint32(b)) > uint64(len(b)) {
			return false, errMalformed
		}
		size := int(native.Uint32(b))
		switch body := b[headerSize:size]; native.Uint16(b[4:]) {
		case messageDone, messageError:
			if len(body) >= 4 && int32(native.Uint32(body)) < 0 {
				return true, syscall.Errno(-int32(native.Uint32(body)))
			}
			return true, nil
		case messageGetSock, messageByFamily:
			if ok, err := s.parse(body); err != nil {
				return false, err
			} else if ok {
				visit(s)
			}
		}
		b = b[min(len(b), (size+3)&^3):]
	}
	return false, nil
}

func (s *socket) parse(m []byte) (hasInfo bool, err error) {
	if len(m) < diagSize || m[0] != familyIPv4 && m[0] != familyIPv6 {
		return false, errMalformed
	}
	var info []byte
	for b := m[diagSize:]; len(b) >= 4 && info == nil; {
		size := int(native.Uint16(b))
		if size < 4 || size > len(b) {
			return false, errMalformed
		}
		if native.Uint16(b[2:]) == attributeInfo {
			info = b[4:size]
		}
		b = b[min(len(b), (size+3)&^3):]
	}
	if len(info) < infoSize {
		return false, nil
	}
	address := func(ip, port []byte) netip.AddrPort {
		if m[0] == familyIPv4 {
			return netip.AddrPortFrom(netip.AddrFrom4([4]byte(ip)), binary.BigEndian.Uint16(port))
		}
		return netip.AddrPortFrom(netip.AddrFrom16([16]byte(ip)).Unmap(), binary.BigEndian.Uint16(port))
	}
	u32 := func(at int) uint32 { return native.Uint32(info[at:]) }
	u64 := func(at int) uint64 { return native.Uint64(info[at:]) }
	ms := func(at int) time.Duration { return time.Duration(max(0, int32(u32(at)))) * time.Millisecond }
	*s = socket{
		cookie: uint64(native.Uint32(m[44:])) | uint64(native.Uint32(m[48:]))<<32,
		local:  address(m[8:], m[4:]), peer: address(m[24:], m[6:]), state: m[1], inode: native.Uint32(m[68:]),
		unread: native.Uint32(m[56:]), unacked: native.Uint32(m[60:]), acked: u64(120),
		counters: counters{in: u64(128), out: u64(200) - u64(208), allOut: u32(136), allIn: u32(140), dataIn: u32(152), dataOut: u32(156)},
		sinceOut: ms(44), sinceIn: ms(52), sinceAck: ms(56), rtt: time.Duration(u32(68)) * time.Microsecond,
	}
	if s.wiped() {
		s.sinceIn = 0 // data may have come until the end
	}
	return true, nil
}
