package watchdog

import (
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/http/rebinding"
)

// refuseReboundHosts protects a port of a local replica from a web page whose name was pointed to this machine. The Host of
// such a page has this very port, whereas the one that weir passes on has that of its caller.
func (c *Config) refuseReboundHosts(next http.Handler, port int) http.Handler {
	if !c.replica {
		return next
	}
	ownPort := strconv.Itoa(port)
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if rebinding.IsForeignHost(r, ownPort) {
			http.Error(rw, "this port belongs to a replica: call the function through weir", http.StatusForbidden)
			return
		}
		next.ServeHTTP(rw, r)
	})
}
