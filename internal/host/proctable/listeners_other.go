//go:build !linux

package proctable

import (
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v3/process"
)

// ListenersOfTree returns the TCP listeners of the process root and its descendants. Orphans cannot be found,
// because they become children of init.
func ListenersOfTree(root int, _ bool) (found []Listener) {
	var all []Process
	running, _ := process.Processes()
	for _, p := range running {
		parent, _ := p.Ppid()
		all = append(all, Process{PID: int(p.Pid), Parent: int(parent)})
	}
	for _, p := range WithDescendants(all, func(p Process) bool { return p.PID == root }) {
		sockets, _ := (&process.Process{Pid: int32(p.PID)}).Connections() // fails if the process belongs to another user
		for _, s := range sockets {
			// lsof prints * for all addresses.
			if addr, err := netip.ParseAddr(strings.Replace(s.Laddr.IP, "*", "0.0.0.0", 1)); err == nil && s.Status == "LISTEN" {
				found = append(found, Listener{Address: netip.AddrPortFrom(addr, uint16(s.Laddr.Port))})
			}
		}
	}
	return found
}

// AncestorsByPort tells the processes of ports only on Linux.
func AncestorsByPort(root int, orphans bool) (pidsByPort map[uint16][]int) { return nil }

// ListenerScanner is a faster ListenersOfTree.
type ListenerScanner struct {
	given     uint16
	hasOthers bool // the last scan has found another port
}

// NewListenerScanner returns a ListenerScanner for which whoever listens on the port given counts as the server.
func NewListenerScanner(given uint16) *ListenerScanner { return &ListenerScanner{given: given} }

// Scan returns only the given port if that accepts connections: this takes microseconds, while lsof takes tenths of a second.
// Other ports that it has found before stay in the result, or the given port would seem to have replaced them.
func (s *ListenerScanner) Scan(root int, orphans bool) (found []netip.AddrPort) {
	for _, ip := range []netip.Addr{Loopback4, netip.IPv6Loopback()} {
		address := netip.AddrPortFrom(ip, s.given)
		if c, err := net.DialTimeout("tcp", address.String(), 100*time.Millisecond); err == nil {
			_ = c.Close()
			found = append(found, address)
			break
		}
	}
	if found != nil && !s.hasOthers {
		return found
	}
	s.hasOthers = false
	for _, l := range ListenersOfTree(root, orphans) {
		found = append(found, l.Address)
		s.hasOthers = s.hasOthers || l.Address.Port() != s.given
	}
	return found
}
