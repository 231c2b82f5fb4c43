package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/http/rebinding"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// RefuseForeignHosts returns a handler that keeps the pages of package rebinding from next. port is where next is served.
func (a *API) RefuseForeignHosts(next http.Handler, port func() string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rebinding.IsForeignHost(r, port()) && !a.knowsHost(r) {
			gateway.WriteText(w, http.StatusForbidden, fmt.Sprintf("weir does not know the host %.253q: use localhost, or add the name to WEIR_HOSTS", hostName(r.Host)))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// knowsHost reports whether the Host of r is a name of weir itself, or NAME.NAMESPACE[.svc] of a function.
func (a *API) knowsHost(r *http.Request) bool {
	host := hostName(r.Host)
	if slices.ContainsFunc(a.cfg.Hosts, func(own string) bool { return hostName(own) == host }) {
		return true
	}
	ref, ok := parseHost(host)
	if !ok || strings.Contains(host, ".svc.") { // anybody can have NAME.NAMESPACE.svc.example.com
		return false
	}
	return a.awaitFleetSync(r) && a.cfg.Fleet.Get(ref) != nil
}
