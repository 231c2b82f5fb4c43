package proctable

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

// Loopback4 is 127.0.0.1.
var Loopback4 = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Listener is a socket that accepts connections.
type Listener struct {
	Address netip.AddrPort // of a TCP socket
	Path    string         // of a Unix socket
	Inode   string
	user    string
}

// Listeners returns the TCP and Unix listeners of this network namespace. See proc_net(5).
func Listeners() []Listener {
	return append(TCPListeners(0), unixSockets(true)...)
}

// UnixSockets returns all Unix sockets, also those that do not listen yet.
func UnixSockets() []Listener { return unixSockets(false) }

func unixSockets(onlyListeners bool) (found []Listener) {
	table, _ := os.ReadFile("/proc/net/unix")
	for line := range strings.Lines(string(table)) {
		if f := strings.Fields(line); len(f) > 6 && (f[3] == "00010000" || !onlyListeners) {
			found = append(found, Listener{Path: strings.Join(f[7:], " "), Inode: f[6]})
		}
	}
	return found
}

// TCPListeners returns those on a port, or all for 0. It is much faster than Listeners.
func TCPListeners(port uint16) []Listener {
	found, _ := tcpListeners(port)
	return found
}

func tcpListeners(port uint16) ([]Listener, error) {
	if sockets, err := querySockets(port); err == nil {
		return sockets, nil
	}
	// These files take milliseconds to read, because the kernel visits all connections of the machine.
	v4, err := os.ReadFile("/proc/net/tcp")
	v6, _ := os.ReadFile("/proc/net/tcp6") // missing without IPv6
	all := append(parseSockets(v4), parseSockets(v6)...)
	return slices.DeleteFunc(all, func(l Listener) bool { return port != 0 && l.Address.Port() != port }), err
}

// querySockets asks the kernel for the listening sockets alone. Some kernels and sandboxes do not support that.
func querySockets(port uint16) (sockets []Listener, err error) {
	all, err := sockdiag.TCPListeners(port)
	for _, l := range all {
		sockets = append(sockets, Listener{
			Address: l.Address,
			Inode:   strconv.FormatUint(uint64(l.Inode), 10),
			user:    strconv.FormatUint(uint64(l.User), 10),
		})
	}
	return sockets, err
}

// parseSockets returns the listening sockets in a table in the format of /proc/net/tcp.
func parseSockets(table []byte) (sockets []Listener) {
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
			sockets = append(sockets, Listener{Address: netip.AddrPortFrom(addr, uint16(port)), user: fields[7], Inode: fields[9]})
		}
	}
	return sockets
}

// Sockets has the inodes of the sockets that some processes have open. The descriptors of a process that has
// changed its user are hidden even from root in a container, which lacks CAP_SYS_PTRACE. All TCP sockets of
// such a user count instead.
type Sockets struct {
	inodes      map[string]Descriptor
	hiddenUsers map[string]bool
}

// Descriptor is an open file of a process.
type Descriptor struct{ PID, FD int }

func (s *Sockets) has(l Listener) bool { return s.Has(l.Inode) || s.HasHiddenDescriptors(l.user) }

// Has reports whether the socket with this inode is known to be one of s.
func (s *Sockets) Has(inode string) bool { return s.inodes[inode] != Descriptor{} }

// HasHiddenDescriptors reports whether one of the processes has this user ID, and hidden descriptors.
func (s *Sockets) HasHiddenDescriptors(user string) bool { return s.hiddenUsers[user] }

// HasAnyHiddenDescriptors reports whether one of the processes has hidden descriptors.
func (s *Sockets) HasAnyHiddenDescriptors() bool { return len(s.hiddenUsers) > 0 }

// Descriptor returns one for the socket with this inode, or zero.
func (s *Sockets) Descriptor(inode string) Descriptor { return s.inodes[inode] }

// SocketsOf returns the sockets that the processes have open now.
func SocketsOf(all ...Process) *Sockets {
	s := &Sockets{map[string]Descriptor{}, map[string]bool{}}
	for _, p := range all {
		if _, err := os.Readlink(ProcPath(p.PID, "cwd")); errors.Is(err, fs.ErrPermission) { // protected like the descriptors
			if users := strings.Fields(ReadStatus(p.PID)["Uid"]); len(users) > 1 {
				s.hiddenUsers[users[1]] = true // the effective one
			}
			continue
		}
		for _, fd := range numericFileNames(ProcPath(p.PID, "fd")) {
			target, _ := os.Readlink(ProcPath(p.PID, "fd/"+strconv.Itoa(fd)))
			if inode, ok := strings.CutPrefix(target, "socket:["); ok {
				s.inodes[strings.TrimSuffix(inode, "]")] = Descriptor{p.PID, fd}
			}
		}
	}
	return s
}

// Listens reports whether p has one of the listeners. If its descriptors cannot be
// read, it has usually changed its user, which servers do and shells do not.
func (p Process) Listens(listeners []Listener) bool {
	open := SocketsOf(p)
	if len(open.hiddenUsers) > 0 {
		return !p.IsShell()
	}
	return slices.ContainsFunc(listeners, open.has)
}
