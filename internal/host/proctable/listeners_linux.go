package proctable

import (
	"net/netip"
	"os"
	"slices"
)

// ListenersOfTree returns the listeners of the process root, of its group and of their descendants. With orphans, all
// descendants of this process count. Other containers of a pod do not, although they share its network.
func ListenersOfTree(root int, orphans bool) []Listener {
	open, own := SocketsOf(processTree(root, orphans)...), SocketsOf(Process{PID: os.Getpid()})
	return slices.DeleteFunc(Listeners(), func(l Listener) bool { return !open.has(l) || own.Has(l.Inode) })
}

// AncestorsByPort returns, for each TCP port of ListenersOfTree, the ID of its process followed by those of the ancestors up to
// root. Of processes that share a port, the highest counts. Ports of processes with hidden descriptors are missing.
func AncestorsByPort(root int, orphans bool) (pidsByPort map[uint16][]int) {
	all, listeners := processTree(root, orphans), TCPListeners(0)
	parents := map[int]int{}
	for _, p := range all {
		parents[p.PID] = p.Parent
	}
	found := map[uint16][]int{}
	for _, p := range all {
		var lineage []int
		for pid := p.PID; parents[pid] != 0 && !slices.Contains(lineage, pid); pid = parents[pid] {
			lineage = append(lineage, pid)
		}
		open := SocketsOf(p)
		for _, l := range listeners {
			if port := l.Address.Port(); open.Has(l.Inode) && (found[port] == nil || len(lineage) < len(found[port])) {
				found[port] = lineage
			}
		}
	}
	return found
}

func processTree(root int, orphans bool) []Process {
	return WithDescendants(OwnDescendants(), func(p Process) bool { return p.PID == root || p.Group == root || orphans && p.Parent == os.Getpid() })
}

// ListenerScanner is a faster ListenersOfTree for TCP. It examines processes only while there are sockets that were opened after
// it was created. A copy is independent of the original.
type ListenerScanner struct {
	given uint16
	old   map[string]bool // inodes of the sockets from before the server's start
	own   map[string]bool // inodes of the sockets that are known to be the server's
}

// NewListenerScanner must be called before the server starts. Whoever listens on the port given counts as the server.
func NewListenerScanner(given uint16) *ListenerScanner {
	s := &ListenerScanner{given: given, old: map[string]bool{}}
	sockets, _ := tcpListeners(0)
	for _, socket := range sockets {
		s.old[socket.Inode] = true
	}
	return s
}

// Scan returns the addresses at which the server listens.
func (s *ListenerScanner) Scan(root int, orphans bool) (found []netip.AddrPort) {
	sockets, err := tcpListeners(0)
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
				open = SocketsOf(processTree(root, orphans)...)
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
