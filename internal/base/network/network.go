// Package network tells private addresses from those of the internet.
package network

import "net/netip"

// privateNets are not reachable from the internet.
var privateNets = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"), // RFC 1918
	netip.MustParsePrefix("100.64.0.0/10"), // RFC 6598: carriers, and pods of some clouds
	netip.MustParsePrefix("198.18.0.0/15"), // RFC 2544: tests
	netip.MustParsePrefix("fc00::/7"),      // RFC 4193
	netip.MustParsePrefix("fec0::/10"),     // RFC 3879

	netip.MustParsePrefix("34.118.224.0/20"), netip.MustParsePrefix("2600:2d00:0:4::/64"), // the Services of every GKE cluster
}

// IsPrivate reports whether an address belongs to a private network.
func IsPrivate(addr netip.Addr) bool {
	addr = addr.WithZone("").Unmap()
	for _, private := range privateNets {
		if private.Contains(addr) {
			return true
		}
	}
	return false
}

// IsPublic reports whether an address is neither private, nor that of this machine's loopback or of its link.
func IsPublic(addr netip.Addr) bool {
	return !IsPrivate(addr) && !addr.IsLoopback() && !addr.IsLinkLocalUnicast()
}
