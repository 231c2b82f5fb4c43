//go:build !linux

package watchdog

import (
	"net"
	"net/netip"
	"strings"
)

// listenerScanner finds the TCP addresses at which the handler listens.
type listenerScanner struct {
	given uint16 // the value of PORT, or 0
}

func newListenerScanner(given uint16) *listenerScanner { return &listenerScanner{given: given} }

// scan returns the addresses of the process child and its descendants. Orphans cannot be found,
// because they become children of init. If PORT accepts connections, it returns only that, whoever
// listens there: this takes microseconds, while lsof takes tenths of a second.
func (s *listenerScanner) scan(child int, _ bool) (found []netip.AddrPort) {
	for _, ip := range []netip.Addr{loopback4, netip.IPv6Loopback()} {
		address := netip.AddrPortFrom(ip, s.given)
		if c, err := net.DialTimeout("tcp", address.String(), identifyWait); err == nil {
			_ = c.Close()
			return []netip.AddrPort{address}
		}
	}
	for _, url := range listening(child) {
		// lsof prints * for all addresses.
		if address, err := netip.ParseAddrPort(strings.Replace(strings.TrimPrefix(url, "http://"), "*", "0.0.0.0", 1)); err == nil {
			found = append(found, address)
		}
	}
	return found
}
