package server

import (
	"net"
	"net/http"
	"strconv"
	"sync"
)

// refuseForeignHosts protects a port of a local weir from DNS rebinding. No browser runs in a pod, so on Kubernetes it
// returns the handler itself. Listen sets the listener before the first request.
func (w *Server) refuseForeignHosts(handler http.Handler, listener *net.Listener) http.Handler {
	if w.config.Provider != "local" {
		return handler
	}
	port := sync.OnceValue(func() string { return strconv.Itoa(int(dialAddress(*listener).Port())) })
	return w.routes.RefuseForeignHosts(handler, port)
}
