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
// key of the functions that it calls, and who has a public address or comes through a proxy. A proxy hides the address, and
// weir believes no header that names another. So a forged header can only take rights away.
func Identify(r *http.Request, credentials function.Caller, called ...*function.Access) function.Caller {
	hasKey := slices.ContainsFunc(called, func(access *function.Access) bool { return access.Knows(credentials) })
	if hasKey || credentials.HasPassword() {
		return credentials
	}
	if hasPublicAddress(r.RemoteAddr) || hasProxyHeader(r) {
		return append(credentials, function.CallerIsStranger)
	}
	return credentials
}

// hasPublicAddress is also true for a peer whose address is unknown.
func hasPublicAddress(peer string) bool {
	address, err := netip.ParseAddrPort(peer)
	return err != nil || network.IsPublic(address.Addr())
}

// hasProxyHeader leaves X-Forwarded-Proto out, because service meshes add that to the requests between pods.
func hasProxyHeader(r *http.Request) bool {
	return FromProxy(r) || r.Header["X-Real-Ip"] != nil || r.Header["Via"] != nil
}
