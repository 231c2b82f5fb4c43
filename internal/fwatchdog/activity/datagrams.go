package activity

import (
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

// firstEphemeralPort is the lowest port that the kernel gives to a socket that has asked for none.
var firstEphemeralPort = sync.OnceValue(func() uint16 {
	port := uint16(32768) // Linux's default
	text, _ := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	_, _ = fmt.Sscan(string(text), &port)
	return port
})

// readUDP adds the handler's UDP sockets at which a datagram must be from a client, because the kernel does not tell
// who has sent one, or to whom. An ephemeral port gets replies, and one on all addresses gets broadcasts. The number
// of one of its TCP ports marks a server all the same, as for DNS and HTTP/3.
func (s *sockets) readUDP(kernel *sockdiag.Client) {
	_ = kernel.EachUDP(func(u sockdiag.UDP) {
		address, port := u.Local.Addr(), u.Local.Port()
		private := !address.IsUnspecified() && !address.IsMulticast() && port < firstEphemeralPort()
		twin := slices.ContainsFunc(s.listeners, func(l socket) bool { return l.port == port })
		if private || twin {
			s.addMailbox(door{port: port, datagram: true}, u.Inode, u.Unread)
		}
	})
}

// addMailbox skips a hidden socket, which could not be watched.
func (s *sockets) addMailbox(at door, inode, unread uint32) {
	if s.handler.Has(decimal(inode)) && !s.own.Has(decimal(inode)) {
		s.mailboxes = append(s.mailboxes, socket{door: at, inode: inode, arrivals: int(unread)})
	}
}

// emptyMailboxes returns those that the handler reads. Datagrams that it ignores are no use.
func (s *sockets) emptyMailboxes() []socket {
	return slices.DeleteFunc(slices.Clone(s.mailboxes), func(m socket) bool { return m.arrivals > 0 })
}
