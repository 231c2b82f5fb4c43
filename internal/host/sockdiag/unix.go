package sockdiag

import (
	"strings"
	"syscall"
)

// Unix is the kernel's report of a Unix socket.
type Unix struct {
	Inode    uint32
	State    uint8 // Listen, Established or Close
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
	familyUnix = 1
	unixSize   = 16 // of unix_diag_msg

	attributeName, showName     = 0, 0x01
	attributePeer, showPeer     = 2, 0x04
	attributeQueue, showQueue   = 3, 0x08
	attributeUnread, showUnread = 4, 0x10
	attributeUser, showUser     = 7, 0x40
)

// EachUnix visits the listeners and all other sockets. Both ends of a connection are in the client's network namespace.
func (c *Client) EachUnix(onlyListeners bool, visit func(Unix)) error {
	states := uint32(1 << Listen)
	if !onlyListeners {
		states |= 1<<Established | 1<<Close
	}
	body := [24]byte{familyUnix} // unix_diag_req
	nativeEndian.PutUint32(body[4:], states)
	nativeEndian.PutUint32(body[12:], showName|showPeer|showQueue|showUnread|showUser)
	q := query{kind: messageByFamily, body: body[:], timeout: kernelTimeout}
	return q.run(c.buffer[:], func(report []byte) error { return parseUnix(report, visit) })
}

func parseUnix(m []byte, visit func(Unix)) error {
	if len(m) < unixSize || m[0] != familyUnix {
		return errMalformed
	}
	var values [attributeUser + 1][]byte
	for kind := range values {
		value, err := attribute(m[unixSize:], uint16(kind))
		if err != nil {
			return err
		}
		values[kind] = value
	}
	s := Unix{
		Inode:    firstWord(m[4:]),
		State:    m[2],
		Datagram: m[1] == syscall.SOCK_DGRAM,
		Name:     strings.ReplaceAll(strings.TrimSuffix(string(values[attributeName]), "\x00"), "\x00", "@"),
		Peer:     firstWord(values[attributePeer]),
		Unread:   firstWord(values[attributeUnread]),
		User:     firstWord(values[attributeUser]),
	}
	if lengths := values[attributeUnread]; len(lengths) >= 8 {
		s.Backlog = firstWord(lengths[4:])
	}
	for queue := values[attributeQueue]; len(queue) >= 4; queue = queue[4:] {
		s.Queue = append(s.Queue, firstWord(queue))
	}
	visit(s)
	return nil
}

// firstWord returns 0 if b is too short.
func firstWord(b []byte) uint32 {
	if len(b) < 4 {
		return 0
	}
	return nativeEndian.Uint32(b)
}
