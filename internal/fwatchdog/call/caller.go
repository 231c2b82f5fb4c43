package call

import (
	"net"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/http1"
)

// addCallerAddress adds the address of the caller to the header of the request, because the handler's own peer is the
// watchdog. The value is stored in c, which saves an allocation.
//
// If a proxy has already named a client, that header stays as it is: handlers count its entries
// from the end, and prefer X-Forwarded-For to other headers. The address is then in HeaderPeerAddress.
func (c *Call) addCallerAddress() {
	h := c.Request.Header
	name := contract.HeaderForwardedFor
	if contract.NamesClient(h) {
		name = contract.HeaderPeerAddress
	} else {
		delete(h, contract.HeaderPeerAddress)
	}
	address, _, _ := net.SplitHostPort(c.Request.RemoteAddr)
	c.caller[0], _, _ = strings.Cut(address, "%") // without the zone of an IPv6 address
	h[name] = c.caller[:]
	if connection := h["Connection"]; http1.HasToken(connection, name) {
		h["Connection"] = withoutToken(connection, name) // otherwise the header would not be forwarded
	}
}

// takeVisitorAddress puts the address of contract.HeaderVisitor in the place of the gateway's.
func (c *Call) takeVisitorAddress() {
	if given := c.Request.Header[contract.HeaderVisitor]; given != nil {
		c.Request.RemoteAddr = net.JoinHostPort(given[0], "0")
		delete(c.Request.Header, contract.HeaderVisitor)
	}
}

// withoutToken returns the items of comma-separated lists, except for token.
func withoutToken(lists []string, token string) []string {
	var rest []string
	for item := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		item = strings.Trim(item, " \t")
		if !strings.EqualFold(item, token) {
			rest = append(rest, item)
		}
	}
	return []string{strings.Join(rest, ", ")}
}
