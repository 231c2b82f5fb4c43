package api

import (
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// privateTopLevelDomains are usual in private networks, and missing from the public list.
var privateTopLevelDomains = []string{"corp", "example", "home", "internal", "intranet", "lan", "local", "localdomain", "private", "test"}

// refuseMissingHost responds if the Host is that of a function that does not exist. A proxy publishes one function by setting its
// Host, so weir's routes would publish all others.
func (a *API) refuseMissingHost(w http.ResponseWriter, r *http.Request, target string) (handled bool) {
	ref, ok := a.functionRefFromHost(r, target)
	if !ok || !a.isFunctionHost(r, ref) {
		return false
	}
	switch conflict := a.cfg.Conflict(ref.Namespace); {
	case !a.awaitFleetSync(r):
		writeNotSyncedError(w)
	case a.cfg.Fleet.Get(ref) != nil:
		a.ServeHTTP(w, r)
	case conflict != "":
		gateway.WriteText(w, http.StatusServiceUnavailable, conflict)
	default:
		a.gateway.CountUnknownFunction(http.StatusNotFound)
		gateway.WriteText(w, http.StatusNotFound, a.unknownFunctionText(&request{Request: r}, ref)+". If this host is a name of weir itself, add it to WEIR_HOSTS")
	}
	return true
}

// isFunctionHost reports whether a Host, which names ref, belongs to that function even while it does not exist.
func (a *API) isFunctionHost(r *http.Request, ref function.Ref) bool {
	if !strings.HasPrefix(hostName(r.Host)+".", ref.String()+".") { // the namespace is only the default one
		return false
	}
	if _, err := function.ParseRef(ref.String(), ""); err != nil {
		return false
	}
	if !a.hasNamespace(ref.Namespace) && !a.mayBeInAnyNamespace(r, ref) {
		return false
	}
	// A client in weir's own network that names a port has dialed an alias of weir, and could as well send another Host.
	isAlias := strings.Contains(r.Host, ":") && !gateway.Identify(r, nil).IsStranger()
	return !isAlias
}

// hasNamespace reports whether weir is known to serve a namespace.
func (a *API) hasNamespace(namespace string) bool {
	if namespace == a.cfg.Namespace || slices.Contains(a.cfg.Namespaces, namespace) {
		return true
	}
	return a.servesAllNamespaces() && a.hasFunctionsIn(namespace)
}

// mayBeInAnyNamespace decides for a weir that serves all namespaces, and cannot list them. Every label may be a namespace
// then, except in names such as example.com, nas.lan and gateway.openfaas.
func (a *API) mayBeInAnyNamespace(r *http.Request, ref function.Ref) bool {
	if !a.servesAllNamespaces() || a.isLikelyGatewayName(ref.Name) {
		return false
	}
	host := hostName(r.Host)
	if host != ref.String() {
		return !strings.HasSuffix(host, localDomain)
	}
	_, isPublic := publicsuffix.PublicSuffix(host)
	return !isPublic && !slices.Contains(privateTopLevelDomains, ref.Namespace)
}

func (a *API) servesAllNamespaces() bool { return slices.Contains(a.cfg.Namespaces, "*") }

func (a *API) hasFunctionsIn(namespace string) bool {
	for e := range a.cfg.Fleet.All() {
		if e.Function().Namespace == namespace {
			return true
		}
	}
	return false
}
