//go:build !linux

package watchdog

import (
	"net/netip"
	"strings"
)

// listenerScanner finds the TCP addresses at which the handler listens.
type listenerScanner struct{}

func newListenerScanner(uint16) *listenerScanner { return &listenerScanner{} }

// scan returns the addresses of the process child and its descendants. Orphans cannot be found,
// because they become children of init.
func (*listenerScanner) scan(child int, _ bool) (found []netip.AddrPort) {
	for _, url := range listening(child) {
		// lsof prints * for all addresses.
		if address, err := netip.ParseAddrPort(strings.Replace(strings.TrimPrefix(url, "http://"), "*", "0.0.0.0", 1)); err == nil {
			found = append(found, address)
		}
	}
	return found
}
