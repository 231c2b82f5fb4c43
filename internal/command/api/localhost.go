package api

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// localDomain has the names that browsers resolve to loopback without DNS (RFC 6761). Each is an origin
// of its own, so a web app there has all paths, and no login that a browser has stored for weir.
const localDomain = ".localhost"

// parseLocalhost splits a name below localhost at its last dot, as NAME or NAME.NAMESPACE. host is a result of hostName.
func parseLocalhost(host string) (ref function.Ref, ok bool) {
	host, ok = strings.CutSuffix(host, localDomain)
	if !ok {
		return function.Ref{}, false
	}
	name, namespace, _ := strings.CutLast(host, ".")
	return function.Ref{Name: name, Namespace: namespace}, name != "" && !strings.HasSuffix(host, ".")
}

// resolveSubdomain returns the function that a result of parseLocalhost may name. An app may have subdomains, such as
// tenant.app.localhost, so the last label is a namespace only if that has functions, or if no function has this name.
func (a *API) resolveSubdomain(ref function.Ref) function.Ref {
	if ref.Namespace == "" || a.isGatewayLocalhost(ref) {
		return ref
	}
	ref.Name = ref.Name[strings.LastIndexByte(ref.Name, '.')+1:]
	if a.cfg.Fleet.Get(ref) != nil || a.cfg.Fleet.Get(function.Ref{Name: ref.Namespace, Namespace: a.cfg.Namespace}) == nil {
		return ref
	}
	if a.hasFunctionsIn(ref.Namespace) {
		return ref
	}
	return function.Ref{Name: ref.Namespace}
}

// isGatewayLocalhost reports whether a result of parseLocalhost is a name of weir itself.
func (a *API) isGatewayLocalhost(ref function.Ref) bool {
	return a.ownLocal[ref] || ref.Namespace != "" && a.own[ref]
}

// isLikelyGatewayName reports whether people are likely to call weir itself NAME.localhost.
func (a *API) isLikelyGatewayName(name string) bool {
	return name == "gateway" || name == "weir" || a.own[function.Ref{Name: name}]
}

// localhostRoutesToFunction reports whether a request is for the function that its Host names, if that exists. An
// Ingress of a local cluster has a name below localhost too, which weir may not know to be its own. So for
// NAME.localhost, routes have precedence if a proxy sent the request, or the name is a usual one for weir.
func (a *API) localhostRoutesToFunction(ref function.Ref, r *http.Request, target string) bool {
	shared := ref.Namespace == "" && (a.isLikelyGatewayName(ref.Name) || gateway.FromProxy(r))
	return !a.isGatewayLocalhost(ref) && !(shared && hasRoute(r, target))
}

// LocalhostName returns the shortest name below localhost at which a function has all paths, or "" if weir
// itself has these names.
func (a *API) LocalhostName(ref function.Ref) string {
	switch {
	case ref.Namespace == a.cfg.Namespace && !a.isLikelyGatewayName(ref.Name) && !a.isGatewayLocalhost(function.Ref{Name: ref.Name}):
		return ref.Name + localDomain
	case a.isGatewayLocalhost(ref):
		return ""
	}
	return ref.String() + localDomain
}

// noRouteText explains the 404 for a request that has neither a route nor a function.
func (a *API) noRouteText(r *http.Request) string {
	const text = "no such path; functions are at /function/NAME"
	if ref, ok := parseLocalhost(hostName(r.Host)); ok && !a.isGatewayLocalhost(ref) {
		ref = a.resolveSubdomain(ref)
		if ref, err := function.ParseRef(ref.Name, cmp.Or(ref.Namespace, a.cfg.Namespace)); err == nil {
			return text + ", NAME.localhost and NAME.NAMESPACE.localhost, but there is no function " + ref.String()
		}
	}
	return text
}
