package server

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/client"
)

// The methods in this file may be called after Listen.

// dialAddress returns the address at which programs on this machine reach a listener.
func dialAddress(l net.Listener) netip.AddrPort {
	return client.Instance{Listen: l.Addr().(*net.TCPAddr).AddrPort()}.Address()
}

// listenerURL returns the URL of a listener, without a slash at its end.
func listenerURL(l net.Listener) string {
	return "http://" + strings.Replace(dialAddress(l).String(), "%", "%25", 1) // the zone of an IPv6 address
}

// GatewayURL returns the URL of weir's routes, without a slash at its end.
func (w *Server) GatewayURL() string { return listenerURL(w.listener) }

// DashboardURL returns the URL of the dashboard, or "" if it is off.
func (w *Server) DashboardURL() string {
	if w.dashboardListener == nil {
		return ""
	}
	return listenerURL(w.dashboardListener)
}

// MetricsURL returns the URL of the metrics, or "" if they are off.
func (w *Server) MetricsURL() string {
	if w.metricsListener == nil {
		return ""
	}
	return listenerURL(w.metricsListener) + "/metrics"
}

// PasswordFile returns the file with the password that weir has generated, or "" if a setting has the password.
func (w *Server) PasswordFile() string { return w.passwordFile }

// Synced is closed when the server knows its functions.
func (w *Server) Synced() <-chan struct{} { return w.fleet.Synced() }

// Namespace returns the namespace of functions that are called without one.
func (w *Server) Namespace() string { return w.namespace }

// FunctionName returns the name of a function in paths: without the namespace if that is the default.
func (w *Server) FunctionName(ref function.Ref) string {
	if ref.Namespace == w.namespace {
		return ref.Name
	}
	return ref.String()
}

// FunctionURL returns the URL of a function that works with every client: http://127.0.0.1:8080/function/NAME.
func (w *Server) FunctionURL(ref function.Ref) string {
	return w.GatewayURL() + "/function/" + w.FunctionName(ref)
}

// AppURL returns the URL at which a function has all paths, as web apps expect: http://NAME.localhost:8080/.
// It is "" if that name does not lead to the function. Safari and some resolvers do not know names below
// localhost, so print FunctionURL too.
func (w *Server) AppURL(ref function.Ref) string {
	address, host := dialAddress(w.listener), w.routes.LocalhostName(ref)
	if ip := address.Addr().String(); host == "" || ip != "127.0.0.1" && ip != "::1" {
		return ""
	}
	return "http://" + net.JoinHostPort(host, strconv.Itoa(int(address.Port()))) + "/"
}

// ownPortHandler logs the URL of a function's own port, and returns its handler.
func (w *Server) ownPortHandler(ref function.Ref, l net.Listener) http.Handler {
	w.log.Info("function has its own port", "name", w.FunctionName(ref), "url", listenerURL(l)+"/")
	return w.refuseForeignHosts(w.routes.FunctionHandler(ref), &l)
}

// LogFunctionURLs logs the URLs of each function as soon as they work, also of those that a reload adds,
// until ctx is done.
func (w *Server) LogFunctionURLs(ctx context.Context) {
	w.FollowFunctions(ctx, func(added []function.Ref) {
		for _, ref := range added {
			attrs := []any{"name", w.FunctionName(ref), "url", w.FunctionURL(ref)}
			if app := w.AppURL(ref); app != "" {
				attrs = append(attrs, "browser", app)
			}
			w.log.Info("function", attrs...)
		}
	})
}

// FollowFunctions reports all functions as soon as the server knows them, and after each change those that it has
// added, which may be none. It returns when ctx is done.
func (w *Server) FollowFunctions(ctx context.Context, report func(added []function.Ref)) {
	select {
	case <-w.fleet.Synced():
	case <-ctx.Done():
		return
	}
	var known map[function.Ref]bool
	for {
		changed := w.fleet.Changed()
		current := make(map[function.Ref]bool, len(known))
		var added []function.Ref
		for e := range w.fleet.All() {
			ref := e.Function().Ref
			current[ref] = true
			if !known[ref] {
				added = append(added, ref)
			}
		}
		known = current
		slices.SortFunc(added, func(a, b function.Ref) int { return strings.Compare(a.String(), b.String()) })
		report(added)
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
