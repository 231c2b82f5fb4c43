package handler

import (
	"net"
	"net/netip"

	"github.com/weir-run/weir/internal/host/proctable"
)

// connectAddress returns an address that certainly works if a server listens at l.
func connectAddress(l netip.AddrPort) netip.AddrPort {
	addr := l.Addr().Unmap()
	if addr.IsUnspecified() {
		// A socket at :: need not accept IPv4, but many containers have no ::1.
		if addr.Is6() && hasLoopback6() {
			addr = netip.IPv6Loopback()
		} else {
			addr = proctable.Loopback4
		}
	}
	return netip.AddrPortFrom(addr, l.Port())
}

func hasLoopback6() bool {
	c, err := net.ListenPacket("udp6", "[::1]:0")
	return err == nil && c.Close() == nil
}
