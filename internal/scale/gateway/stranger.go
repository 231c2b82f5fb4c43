package gateway

import (
	"net/http"
	"net/netip"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/network"
)

// Identify returns the caller of a request: its credentials, and function.CallerIsStranger if it is one.
//
// This is the one rule for who is a stranger, which SECURITY.md describes: a caller who has neither weir's password nor a
// key of the functions that it calls, and who comes from the internet or through a proxy. A proxy hides the address, and
// weir believes no header that names another. So a forged header can only take rights away.
func (g *Gateway) Identify(r *http.Request, credentials function.Caller, called ...*function.Access) function.Caller {
	hasKey := slices.ContainsFunc(called, func(access *function.Access) bool { return access.Knows(credentials) })
	if hasKey || credentials.HasPassword() {
		return credentials
	}
	if hasProxyHeader(r) || g.isFromInternet(r.RemoteAddr) {
		return append(credentials, function.CallerIsStranger)
	}
	return credentials
}

// isFromInternet is also true for a peer whose address is unknown.
func (g *Gateway) isFromInternet(peer string) bool {
	address, err := netip.ParseAddrPort(peer)
	if err != nil {
		return true
	}
	addr := address.Addr().Unmap()
	if !network.IsPublic(addr) {
		return false
	}
	return g.cfg.IsOwnCaller == nil || !g.cfg.IsOwnCaller(addr)
}

// hasProxyHeader leaves X-Forwarded-Proto out, because service meshes add that to the requests between pods.
func hasProxyHeader(r *http.Request) bool {
	return FromProxy(r) || r.Header["X-Real-Ip"] != nil || r.Header["Via"] != nil
}
