package proctable

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// Listening returns the listeners of the process root, of its group and of their descendants. With orphans, all
// descendants of this process count. Other containers of a pod do not, although they share its network.
func Listening(root int, orphans bool) []Listener {
	open, own := OpenSockets(tree(root, orphans)...), OpenSockets(Process{PID: os.Getpid()})
	return slices.DeleteFunc(Listeners(), func(l Listener) bool { return !open.has(l) || own.inodes[l.Inode] })
}

func tree(root int, orphans bool) []Process {
	return WithDescendants(All(), func(p Process) bool { return p.PID == root || p.Group == root || orphans && p.Parent == os.Getpid() })
}

// Scanner is a faster Listening for TCP. It examines processes only while there are sockets that were opened after
// it was created. A copy is a Scanner of its own.
type Scanner struct {
	given uint16
	old   map[string]bool // inodes of the sockets from before the server's start
	own   map[string]bool // inodes of the sockets that are known to be the server's
}

// NewScanner must be called before the server starts. Whoever listens on the port given counts as the server.
func NewScanner(given uint16) *Scanner {
	s := &Scanner{given: given, old: map[string]bool{}}
	sockets, _ := tcpListeners()
	for _, socket := range sockets {
		s.old[socket.Inode] = true
	}
	return s
}

// Scan returns the addresses at which the server listens.
func (s *Scanner) Scan(root int, orphans bool) (found []netip.AddrPort) {
	sockets, err := tcpListeners()
	if err != nil { // without /proc, only PORT can be used
		return []netip.AddrPort{netip.AddrPortFrom(Loopback4, s.given)}
	}
	var open *Sockets
	own := map[string]bool{}
	for _, socket := range sockets {
		if s.old[socket.Inode] {
			continue
		}
		if !s.own[socket.Inode] && socket.Address.Port() != s.given {
			if open == nil {
				open = OpenSockets(tree(root, orphans)...)
			}
			if !open.has(socket) {
				continue
			}
		}
		own[socket.Inode] = true
		found = append(found, socket.Address)
	}
	s.own = own
	return found
}

// querySockets asks the kernel for the listening sockets alone, as sock_diag(7) describes. Some
// kernels and sandboxes do not support that.
func querySockets() (sockets []Listener, err error) {
	const (
		requestSize = unix.NLMSG_HDRLEN + 56 // with struct inet_diag_req_v2
		replySize   = 72                     // struct inet_diag_msg
		listenState = 10
	)
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	native, buffer := binary.NativeEndian, make([]byte, 8<<10)
	for family, addressSize := range map[byte]int{unix.AF_INET: 4, unix.AF_INET6: 16} {
		request := make([]byte, requestSize)
		native.PutUint32(request, requestSize)
		native.PutUint16(request[4:], unix.SOCK_DIAG_BY_FAMILY)
		native.PutUint16(request[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
		request[16], request[17] = family, unix.IPPROTO_TCP
		native.PutUint32(request[20:], 1<<listenState)
		if _, err := unix.Write(fd, request); err != nil {
			return nil, err
		}
		for done := false; !done; {
			n, err := unix.Read(fd, buffer)
			if err != nil {
				return nil, err
			}
			messages, err := syscall.ParseNetlinkMessage(buffer[:n])
			if err != nil || len(messages) == 0 {
				return nil, errors.ErrUnsupported
			}
			for _, m := range messages {
				switch {
				case m.Header.Type == unix.NLMSG_DONE && len(m.Data) >= 4 && native.Uint32(m.Data) == 0: // otherwise an errno
					done = true
				case m.Header.Type == unix.SOCK_DIAG_BY_FAMILY && len(m.Data) >= replySize:
					addr, _ := netip.AddrFromSlice(m.Data[8 : 8+addressSize])
					sockets = append(sockets, Listener{
						Address: netip.AddrPortFrom(addr, binary.BigEndian.Uint16(m.Data[4:])),
						user:    strconv.FormatUint(uint64(native.Uint32(m.Data[64:])), 10),
						Inode:   strconv.FormatUint(uint64(native.Uint32(m.Data[68:])), 10),
					})
				default:
					return nil, errors.ErrUnsupported
				}
			}
		}
	}
	return sockets, nil
}
