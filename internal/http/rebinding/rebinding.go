// Package rebinding recognizes the requests of a web page whose owner has pointed its name to this machine (DNS rebinding).
// The browser takes this machine's ports for the page's own origin, and lets it read their responses.
package rebinding

import (
	"net/http"
	"net/netip"
	"strings"
)

// privateDomains cannot be registered, so no page on the internet has a name in them.
var privateDomains = []string{".localhost", ".localdomain", ".local", ".internal", ".test", ".home.arpa"}

// IsForeignHost reports whether r may come from such a page. port is the one at which r has arrived.
//
// The page's browser connects over loopback, and its Host has a public name and the port that it has connected to. A proxy
// or a tunnel passes on a Host with its own port, so it needs no setting. Headers such as X-Forwarded-For prove nothing,
// because a page can set them.
func IsForeignHost(r *http.Request, port string) bool {
	name, namedPort := splitHost(r.Host)
	if namedPort != port || !isPublicName(name) {
		return false
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && peer.Addr().IsLoopback()
}

// splitHost returns the name in a Host, in lower case and without its final dot, and the port.
func splitHost(host string) (name, port string) {
	name, port, hasPort := strings.CutLast(host, ":")
	if !hasPort {
		port = "80"
	}
	return strings.ToLower(strings.TrimSuffix(name, ".")), port
}

// isPublicName reports whether somebody on the internet can own a name. It is false for an address.
func isPublicName(name string) bool {
	_, topLevel, hasDomain := strings.CutLast(name, ".")
	isAddress := strings.HasPrefix(name, "[") || strings.Trim(topLevel, "0123456789") == ""
	if !hasDomain || isAddress {
		return false
	}
	for _, domain := range privateDomains {
		if strings.HasSuffix(name, domain) {
			return false
		}
	}
	return true
}
