package watchdog

import (
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
)

// refuseReboundHosts protects a port of a local replica from a web page whose name was pointed to this machine (DNS
// rebinding). The Host of such a page has this very port, whereas the one that weir passes on has that of its caller.
func (c *Config) refuseReboundHosts(next http.Handler, port int) http.Handler {
	if !c.replica {
		return next
	}
	ownPort := ":" + strconv.Itoa(port)
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.Host, ownPort) && !isAddressOrLocalhost(r.Host) {
			http.Error(rw, "this port belongs to a replica: call the function through weir", http.StatusForbidden)
			return
		}
		next.ServeHTTP(rw, r)
	})
}

func isAddressOrLocalhost(hostPort string) bool {
	host, _, _ := net.SplitHostPort(hostPort)
	_, err := netip.ParseAddr(host)
	return err == nil || strings.EqualFold(host, "localhost")
}
