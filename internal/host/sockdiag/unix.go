package sockdiag

import (
	"strings"
	"syscall"
)

// UnixSocket is the kernel's report of a Unix socket.
type UnixSocket struct {
	Inode    uint32
	State    uint8 // StateListen, StateEstablished or StateClose
	Datagram bool
	// Name is its path, or @ and its abstract name. A connection that was accepted has the name of its listener.
	Name string
	// Peer is the inode of the other end, or 0 if that is closed or not yet accepted.
	Peer uint32
	// Queue has the Peer of each connection that waits at a listener.
	Queue   []uint32
	Backlog uint32 // of a listener
	Unread  uint32 // bytes of a connection, or of the first datagram
	User    uint32 // 0 before Linux 5.3
}

// From Linux's unix_diag.h.
const (
	familyUnix      = 1
	unixDiagMsgSize = 16 // of unix_diag_msg

	attributeName, showName     = 0, 0x01
	attributePeer, showPeer     = 2, 0x04
	attributeQueue, showQueue   = 3, 0x08
	attributeUnread, showUnread = 4, 0x10
	attributeUser, showUser     = 7, 0x40
)

// EachUnix visits the listeners and all other sockets. Both ends of a connection are in the client's network namespace.
func (c *Client) EachUnix(onlyListeners bool, visit func(UnixSocket)) error {
	states := uint32(1 << StateListen)
	if !onlyListeners {
		states |= 1<<StateEstablished | 1<<StateClose
	}
	body := [24]byte{familyUnix} // unix_diag_req
	nativeEndian.PutUint32(body[4:], states)
	nativeEndian.PutUint32(body[12:], showName|showPeer|showQueue|showUnread|showUser)
	q := query{kind: messageByFamily, body: body[:], timeout: kernelTimeout}
	return q.run(c.buffer[:], func(report []byte) error { return parseUnix(report, visit) })
}

func parseUnix(m []byte, visit func(UnixSocket)) error {
	if len(m) < unixDiagMsgSize || m[0] != familyUnix {
		return errMalformed
	}
	var values [attributeUser + 1][]byte
	for kind := range values {
		value, err := findAttribute(m[unixDiagMsgSize:], uint16(kind))
		if err != nil {
			return err
		}
		values[kind] = value
	}
	s := UnixSocket{
		Inode:    firstUint32(m[4:]),
		State:    m[2],
		Datagram: m[1] == syscall.SOCK_DGRAM,
		Name:     strings.ReplaceAll(strings.TrimSuffix(string(values[attributeName]), "\x00"), "\x00", "@"),
		Peer:     firstUint32(values[attributePeer]),
		Unread:   firstUint32(values[attributeUnread]),
		User:     firstUint32(values[attributeUser]),
	}
	if lengths := values[attributeUnread]; len(lengths) >= 8 {
		s.Backlog = firstUint32(lengths[4:])
	}
	for queue := values[attributeQueue]; len(queue) >= 4; queue = queue[4:] {
		s.Queue = append(s.Queue, firstUint32(queue))
	}
	visit(s)
	return nil
}

// firstUint32 returns 0 if b is too short.
func firstUint32(b []byte) uint32 {
	if len(b) < 4 {
		return 0
	}
	return nativeEndian.Uint32(b)
}
