package watchdog

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// listenerScanner finds the TCP addresses at which the handler listens. It examines processes
// only while there are sockets that were opened after it was created.
type listenerScanner struct {
	given uint16          // the value of PORT
	old   map[string]bool // inodes of the sockets from before the handler's start
	own   map[string]bool // inodes of the sockets that are known to be the handler's
}

func newListenerScanner(given uint16) *listenerScanner {
	s := &listenerScanner{given: given, old: map[string]bool{}}
	sockets, _ := listeningSockets()
	for _, socket := range sockets {
		s.old[socket.inode] = true
	}
	return s
}

// scan returns the addresses of the process child and its descendants. With orphans, all
// descendants of this process count. Other containers of the pod do not, although they share its network.
func (s *listenerScanner) scan(child int, orphans bool) (found []netip.AddrPort) {
	sockets, err := listeningSockets()
	if err != nil { // without /proc, only PORT can be used
		return []netip.AddrPort{netip.AddrPortFrom(loopback4, s.given)}
	}
	var open, hiddenUsers map[string]bool
	own := map[string]bool{}
	for _, socket := range sockets {
		if s.old[socket.inode] {
			continue
		}
		if !s.own[socket.inode] && socket.address.Port() != s.given {
			if open == nil {
				open, hiddenUsers = openSockets(handlerProcesses(child, orphans))
			}
			if !open[socket.inode] && !hiddenUsers[socket.user] {
				continue
			}
		}
		own[socket.inode] = true
		found = append(found, socket.address)
	}
	s.own = own
	return found
}

type listeningSocket struct {
	address     netip.AddrPort
	user, inode string
}

// listeningSockets returns the listening TCP sockets of this network namespace.
func listeningSockets() ([]listeningSocket, error) {
	if sockets, err := querySockets(); err == nil {
		return sockets, nil
	}
	// These files take milliseconds to read, because the kernel visits all connections of the machine.
	v4, err := os.ReadFile("/proc/net/tcp")
	v6, _ := os.ReadFile("/proc/net/tcp6") // missing without IPv6
	return append(parseSockets(v4), parseSockets(v6)...), err
}

// querySockets asks the kernel for the listening sockets alone, as sock_diag(7) describes. Some
// kernels and sandboxes do not support that.
func querySockets() (sockets []listeningSocket, err error) {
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
					sockets = append(sockets, listeningSocket{
						address: netip.AddrPortFrom(addr, binary.BigEndian.Uint16(m.Data[4:])),
						user:    strconv.FormatUint(uint64(native.Uint32(m.Data[64:])), 10),
						inode:   strconv.FormatUint(uint64(native.Uint32(m.Data[68:])), 10),
					})
				default:
					return nil, errors.ErrUnsupported
				}
			}
		}
	}
	return sockets, nil
}

// parseSockets returns the listening sockets in a table in the format of /proc/net/tcp.
func parseSockets(table []byte) (sockets []listeningSocket) {
	const listenState = "0A"
	for line := range bytes.Lines(table) {
		if !bytes.Contains(line, []byte(" "+listenState+" ")) {
			continue
		}
		fields := strings.Fields(string(line))
		if len(fields) < 10 || fields[3] != listenState {
			continue
		}
		ipText, portText, _ := strings.Cut(fields[1], ":")
		ip, _ := hex.DecodeString(ipText)
		for i := 0; i+4 <= len(ip); i += 4 { // printed as 32-bit words in the machine's byte order
			binary.NativeEndian.PutUint32(ip[i:], binary.BigEndian.Uint32(ip[i:]))
		}
		addr, ok := netip.AddrFromSlice(ip)
		if port, err := strconv.ParseUint(portText, 16, 16); ok && err == nil {
			sockets = append(sockets, listeningSocket{netip.AddrPortFrom(addr, uint16(port)), fields[7], fields[9]})
		}
	}
	return sockets
}

// handlerProcesses returns the IDs of the running processes in the group of child and of their
// descendants, and with orphans those of all descendants of this process.
func handlerProcesses(child int, orphans bool) (found []string) {
	self, group := strconv.Itoa(os.Getpid()), strconv.Itoa(child)
	children := map[string][]string{}
	for _, pid := range fileNames("/proc") {
		if pid[0] < '0' || pid[0] > '9' {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + pid + "/stat")
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // state, parent, group, …
		switch {
		case len(fields) < 3 || fields[0] == "Z":
		case pid == group || fields[2] == group || orphans && fields[1] == self:
			found = append(found, pid)
		default:
			children[fields[1]] = append(children[fields[1]], pid)
		}
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i]]...)
		delete(children, found[i])
	}
	return found
}

// openSockets returns the inodes of the sockets that the processes have open. The descriptors of a
// process that has changed its user are hidden even from root in a container, which lacks
// CAP_SYS_PTRACE. The users of such processes are returned instead.
func openSockets(pids []string) (inodes, hiddenUsers map[string]bool) {
	inodes, hiddenUsers = map[string]bool{}, map[string]bool{}
	for _, pid := range pids {
		dir := "/proc/" + pid
		if _, err := os.Readlink(dir + "/cwd"); errors.Is(err, fs.ErrPermission) { // protected like the descriptors
			status, _ := os.ReadFile(dir + "/status")
			_, rest, _ := strings.Cut(string(status), "\nUid:")
			if users := strings.Fields(rest); len(users) > 1 {
				hiddenUsers[users[1]] = true // the effective one
			}
			continue
		}
		for _, fd := range fileNames(dir + "/fd") {
			target, _ := os.Readlink(dir + "/fd/" + fd)
			if inode, ok := strings.CutPrefix(target, "socket:["); ok {
				inodes[strings.TrimSuffix(inode, "]")] = true
			}
		}
	}
	return inodes, hiddenUsers
}

// fileNames returns the names in dir, or none after an error.
func fileNames(dir string) []string {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	names, _ := f.Readdirnames(-1)
	return names
}
