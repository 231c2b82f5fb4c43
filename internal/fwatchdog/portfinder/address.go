package portfinder

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/host/proctable"
)

// ConnectAddress returns an address that certainly works if a server listens at l.
func ConnectAddress(l netip.AddrPort) netip.AddrPort {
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

// ListenerURLs returns the addresses of proctable.ListenersOfTree in the form of upstream_url.
func ListenerURLs(root int, orphans bool) (urls []string) {
	for _, l := range proctable.ListenersOfTree(root, orphans) {
		if addr := l.Address.Addr().Unmap(); addr.IsUnspecified() {
			urls = append(urls, "http://"+netip.AddrPortFrom(proctable.Loopback4, l.Address.Port()).String())
		} else if addr.IsValid() {
			urls = append(urls, "http://"+netip.AddrPortFrom(addr, l.Address.Port()).String())
		} else if strings.HasPrefix(l.Path, "/") {
			urls = append(urls, "unix://"+l.Path)
		}
	}
	slices.Sort(urls)
	return slices.Compact(urls)
}
