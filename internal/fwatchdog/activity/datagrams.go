package activity

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

type portRange struct{ first, last uint16 }

// ephemeralPorts are those that the kernel gives to sockets that have asked for none.
var ephemeralPorts = sync.OnceValue(func() portRange {
	ports := portRange{32768, 60999} // Linux's default
	text, _ := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	_, _ = fmt.Sscan(string(text), &ports.first, &ports.last)
	return ports
})

// IsEphemeral reports whether the kernel may give this port to a socket that has asked for none.
func IsEphemeral(port uint16) bool {
	return port >= ephemeralPorts().first && port <= ephemeralPorts().last
}

// discoveryPorts get the announcements of a whole network: NetBIOS, SSDP, WS-Discovery, mDNS and LLMNR.
var discoveryPorts = []uint16{137, 138, 1900, 3702, 5353, 5355}

// isServerPort reports whether a datagram to this address is likely from a client. The kernel does not tell who has sent
// one, or to whom. An ephemeral port gets the replies to the handler's own queries.
func isServerPort(at netip.AddrPort, ephemeral portRange) bool {
	noisy := at.Addr().IsMulticast() || at.Addr().IsUnspecified() && slices.Contains(discoveryPorts, at.Port())
	return !noisy && (at.Port() < ephemeral.first || at.Port() > ephemeral.last)
}

// readUDP adds the handler's UDP servers. The number of one of its TCP ports also marks a UDP server, as for HTTP/3.
func (s *sockets) readUDP(kernel *sockdiag.Client) {
	_ = kernel.EachUDP(func(u sockdiag.UDPSocket) {
		twin := slices.ContainsFunc(s.listeners, func(l socket) bool { return l.port == u.Local.Port() })
		if twin || isServerPort(u.Local, ephemeralPorts()) {
			s.addDatagramSocket(listenAddress{port: u.Local.Port(), datagram: true}, u.Inode, u.Unread)
		}
	})
}

// addDatagramSocket skips a hidden socket, which could not be watched.
func (s *sockets) addDatagramSocket(at listenAddress, inode, unread uint32) {
	if s.handler.Has(formatUint32(inode)) && !s.own.Has(formatUint32(inode)) {
		s.mailboxes = append(s.mailboxes, socket{listenAddress: at, inode: inode, arrivals: int(unread)})
	}
}

// drainedDatagramSockets returns the datagram sockets that the handler reads. Datagrams that it ignores do not count as use.
func (s *sockets) drainedDatagramSockets() []socket {
	return slices.DeleteFunc(slices.Clone(s.mailboxes), func(m socket) bool { return m.arrivals > 0 })
}
