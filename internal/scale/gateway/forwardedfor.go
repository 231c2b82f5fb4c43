package gateway

import (
	"net"
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

// forwardedFor returns the X-Forwarded-For of a request with the client's address appended.
//
// weir and a proxy on its own machine count as one hop, so that the last address is that of the proxy's visitor. The proxy's
// address is then returned in localProxy instead, for contract.HeaderLocalProxy.
func (g *Gateway) forwardedFor(r *http.Request) (clients, localProxy string) {
	before, peer := forwardedForAndPeer(r)
	switch {
	case before == "" || peer == "":
		return before + peer, ""
	case g.isOwnAddress(peer):
		return before, peer
	}
	return before + ", " + peer, ""
}

func forwardedForAndPeer(r *http.Request) (clients, peer string) {
	peer, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		peer = r.RemoteAddr
	}
	return strings.Join(r.Header[contract.HeaderForwardedFor], ", "), peer
}

// isOwnAddress reports whether a peer is on this machine. Package net writes each address in only one way.
func (g *Gateway) isOwnAddress(peer string) bool {
	return strings.HasPrefix(peer, "127.") || peer == "::1" || peer == g.cfg.ListenHost
}

// setForwardedFor tells the function who has called. The header of an asynchronous call was complete when that was submitted.
func (inv *invocation) setForwardedFor() {
	if inv.isAsync() {
		return
	}
	clients, localProxy := inv.g.forwardedFor(inv.r)
	if inv.viaService && contract.NamesClient(inv.r.Header) { // the same request reaches a ready pod without weir
		clients, localProxy = forwardedForAndPeer(inv.r)
	}
	inv.request.Header.Set(contract.HeaderForwardedFor, clients)
	if localProxy != "" || inv.r.Header[contract.HeaderLocalProxy] != nil {
		inv.request.Header.Set(contract.HeaderLocalProxy, localProxy)
	}
}
