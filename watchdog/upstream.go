package watchdog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/spelling"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Reuse says whether connections to the handler are reused.
type Reuse string

// The values of upstream_reuse.
const (
	ReuseAuto Reuse = ""
	ReuseOn   Reuse = "on"
	ReuseOff  Reuse = "off"
)

const validReuseValues = "auto, on or off"

// UnmarshalText implements encoding.TextUnmarshaler. It also accepts the other spellings of booleans.
func (r *Reuse) UnmarshalText(text []byte) error {
	switch on, ok := spelling.ParseBool(string(text)); {
	case len(text) == 0 || strings.EqualFold(string(text), "auto"):
		*r = ReuseAuto
	case !ok:
		return errors.New(validReuseValues)
	case on:
		*r = ReuseOn
	default:
		*r = ReuseOff
	}
	return nil
}

// reuseModes has the valid values of Reuse.
var reuseModes = map[Reuse]proxy.ReusePolicy{ReuseAuto: proxy.ReuseAuto, ReuseOn: proxy.ReuseAlways, ReuseOff: proxy.ReuseNever}

// dnsLookupTimeout limits how long the start waits for the addresses of the upstream's host.
const dnsLookupTimeout = 2 * time.Second

// checkUpstreamIsNotSelf returns an error if upstream_url leads to one of the watchdog's ports. They
// must be open, because a port of 0 is not known earlier.
func (w *Watchdog) checkUpstreamIsNotSelf() error {
	u, err := url.Parse(w.cfg.UpstreamURL)
	if w.cfg.Mode != ModeHTTP || err != nil || u.Scheme != "http" {
		return nil
	}
	port, _ := strconv.Atoi(cmp.Or(u.Port(), "80"))
	for setting, l := range map[string]net.Listener{"port": w.listener, "metrics_port": w.metricsListener} {
		own := l.Addr().(*net.TCPAddr).AddrPort()
		if int(own.Port()) == port && slices.ContainsFunc(resolveHost(u.Hostname()), func(to netip.Addr) bool { return listenerCoversAddress(own.Addr(), to) }) {
			return settings.NewError("upstream_url", w.cfg.UpstreamURL, fmt.Sprintf(
				"a port other than the watchdog's own (%s=%d), because it would send requests to itself; move the handler, or change %[1]s", setting, port))
		}
	}
	return nil
}

// resolveHost returns the addresses of host, or none if they are unknown.
func resolveHost(host string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), dnsLookupTimeout)
	defer cancel()
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if name, _ := os.Hostname(); err != nil && (strings.EqualFold(host, name) || strings.EqualFold(strings.TrimSuffix(host, "."), "localhost")) {
		return []netip.Addr{proctable.Loopback4}
	}
	return addrs
}

// listenerCoversAddress reports whether a listener at the address own gets the connections to the address to.
func listenerCoversAddress(own, to netip.Addr) bool {
	own, to = own.Unmap().WithZone(""), to.Unmap().WithZone("")
	switch {
	case to.IsUnspecified(): // means this machine; Go tries both families for ::
		return own.IsUnspecified() || own == proctable.Loopback4 || to.Is6() && own == netip.IPv6Loopback()
	case !own.IsUnspecified():
		return own == to
	case to.IsLoopback():
		return true
	}
	local, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(local, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(to.AsSlice())
	})
}

// warnOfLoopback says why callers from outside reach the handler from loopback.
func (w *Watchdog) warnOfLoopback(cause, remedy string) {
	w.log.warnf("warning: the handler sees every caller as localhost, because %s; to change that, %s", cause, remedy)
}

// namedAddress returns the address of upstream_url if that only names the port of the command's server, and otherwise zero.
func (c *Config) namedAddress() netip.AddrPort {
	namesPort := c.wrappedServerPort() != 0 || c.urlNamesPort && len(c.Command) > 0
	u, err := url.Parse(c.UpstreamURL)
	if !namesPort || err != nil || u.Scheme != "http" {
		return netip.AddrPort{}
	}
	host := strings.ToLower(u.Hostname())
	if host == "localhost" || host == "0.0.0.0" || host == "::" {
		host = "127.0.0.1"
	}
	address, err := netip.ParseAddrPort(net.JoinHostPort(host, cmp.Or(u.Port(), "80")))
	if err != nil || !address.Addr().IsLoopback() {
		return netip.AddrPort{}
	}
	return address
}

// warnOfLoopbackURL is for an upstream_url that is used as it is.
func (w *Watchdog) warnOfLoopbackURL() {
	if u, err := url.Parse(w.cfg.UpstreamURL); err == nil && w.cfg.AvoidLoopback && !w.cfg.namedAddress().IsValid() && (isLoopback(u.Hostname()) || u.Scheme == "unix") {
		w.warnOfLoopback("upstream_loopback=false has no effect with upstream_url", "use -wrap PORT instead")
	}
}
