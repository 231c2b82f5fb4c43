// Package sockdiag asks Linux about the sockets of this network namespace; see sock_diag(7). That needs no capability,
// but some kernels and sandboxes do not support it. On other systems, every query fails.
//
// A query, its messages and their attributes are the same for all families of sockets. A family adds the body of its
// request and a parser for the replies, as TCP does.
package sockdiag

import (
	"encoding/binary"
	"errors"
	"syscall"
	"time"
)

// From Linux's netlink.h and sock_diag.h. The parsers build on every system.
const (
	messageError    = 2
	messageDone     = 3
	messageGetSock  = 18
	messageByFamily = 20

	headerSize = 16 // of nlmsghdr
)

var nativeEndian = binary.NativeEndian

var errMalformed = errors.New("the kernel's report of a socket is malformed")

// query asks for all sockets that match its body.
type query struct {
	kind uint16 // messageGetSock or messageByFamily
	body []byte
	// single asks for the one socket that a packet would reach, which needs no walk through the kernel's table.
	single bool
	// timeout limits the wait for each part of the reply. With 0, it must be there at once.
	timeout time.Duration
}

// parseMessages calls visit with the report of each socket in a netlink datagram, and returns whether it ends a dump.
func parseMessages(b []byte, visit func(report []byte) error) (done bool, err error) {
	for len(b) > 0 {
		if len(b) < headerSize || nativeEndian.Uint32(b) < headerSize || uint64(nativeEndian.Uint32(b)) > uint64(len(b)) {
			return false, errMalformed
		}
		size := int(nativeEndian.Uint32(b))
		body := b[headerSize:size]
		switch nativeEndian.Uint16(b[4:]) {
		case messageDone, messageError:
			if len(body) >= 4 && int32(nativeEndian.Uint32(body)) < 0 {
				return true, syscall.Errno(-int32(nativeEndian.Uint32(body)))
			}
			return true, nil
		case messageGetSock, messageByFamily:
			if err := visit(body); err != nil {
				return false, err
			}
		}
		b = skipAligned(b, size)
	}
	return false, nil
}

// findAttribute returns the value of the first attribute of a kind in b, or nil.
func findAttribute(b []byte, kind uint16) ([]byte, error) {
	for len(b) >= 4 {
		size := int(nativeEndian.Uint16(b))
		if size < 4 || size > len(b) {
			return nil, errMalformed
		}
		if nativeEndian.Uint16(b[2:]) == kind {
			return b[4:size], nil
		}
		b = skipAligned(b, size)
	}
	return nil, nil
}

// skipAligned returns what follows a message or an attribute, and its padding.
func skipAligned(b []byte, size int) []byte { return b[min(len(b), (size+3)&^3):] }
