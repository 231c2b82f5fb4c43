package portlock

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// listenerFingerprint identifies the sockets that can get a connection to a. find is tcpListeners or firstListener.
func (a Address) listenerFingerprint(find func(netip.AddrPort) []string) string {
	var parts []string
	for _, e := range a {
		var file unix.Stat_t
		if e.path == "" {
			parts = append(parts, find(e.tcp)...)
		} else if unix.Stat(e.path, &file) == nil { // each socket has a new file
			parts = append(parts, fmt.Sprint(file.Ino, file.Mtim))
		}
	}
	return strings.Join(parts, ",")
}

// firstListener is a faster tcpListeners for an address that is not joinable.
func firstListener(to netip.AddrPort) (inodes []string) {
	if inode, err := sockdiag.ListenerAt(to); err == nil {
		return []string{fmt.Sprint(inode)}
	}
	return nil
}

// listeners returns the inodes of the sockets that can get a connection to a.
func (a Address) listeners() (inodes []string) {
	for _, e := range a {
		if e.path != "" {
			inodes = append(inodes, unixListeners(e.path)...)
		} else {
			inodes = append(inodes, tcpListeners(e.tcp)...)
		}
	}
	return inodes
}

func unixListeners(path string) (inodes []string) {
	for _, l := range proctable.UnixSockets() {
		if filepath.IsAbs(l.Path) && filepath.Base(l.Path) == filepath.Base(path) && realPath(l.Path) == path {
			inodes = append(inodes, l.Inode)
		}
	}
	return inodes
}

// tcpListeners follows the kernel, which prefers the sockets with the most specific address.
func tcpListeners(to netip.AddrPort) (inodes []string) {
	all := proctable.TCPListeners(to.Port())
	for _, ip := range []netip.Addr{to.Addr(), netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		if ip.Is4() && to.Addr().Is6() {
			continue
		}
		for _, l := range all {
			if l.Address.Addr().Unmap() == ip {
				inodes = append(inodes, l.Inode)
			}
		}
		if len(inodes) > 0 {
			break
		}
	}
	return inodes
}

// otherReplicaOwnsAny reports whether another replica has one of the sockets.
func otherReplicaOwnsAny(inodes []string) bool {
	self := proctable.Process{PID: os.Getpid()}
	if isReplica(self) { // its own sockets, the usual case, need no look at the whole machine
		own := proctable.WithDescendants(proctable.DescendantsOf(self.PID), func(p proctable.Process) bool { return p.Parent == self.PID })
		inodes = slices.DeleteFunc(inodes, proctable.SocketsOf(own...).Has)
	}
	if len(inodes) == 0 {
		return false
	}
	others := slices.DeleteFunc(proctable.All(), func(p proctable.Process) bool { return p.PID == self.PID })
	neighbors := proctable.WithDescendants(others, isReplica)
	return slices.ContainsFunc(inodes, proctable.SocketsOf(neighbors...).Has)
}

// isReplica reports whether p is a fwatchdog that a weir has started. Its handler may overwrite its own environment.
func isReplica(p proctable.Process) bool {
	environ := append([]byte{0}, p.Environ()...)
	return bytes.Contains(environ, []byte("\x00"+contract.EnvReplica+"="))
}
