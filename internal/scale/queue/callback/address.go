package callback

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/weir-run/weir/internal/base/network"
)

// ErrRefused means that callbacks to this address are not allowed.
var ErrRefused = errors.New("callback refused")

// addressGuard decides to which addresses callbacks may be sent. Private networks such as
// 10.0.0.0/8 are allowed, except for strangers or with denyPrivate.
type addressGuard struct {
	denyPrivate bool
	hosts       map[string]bool // allowed by name, in lower case
	nets        []netip.Prefix  // allowed even if refusedNets has them
	// isInCluster is Config.IsInCluster.
	isInCluster func(netip.Addr) bool
	// local returns the addresses of this host.
	local func() ([]net.Addr, error)
}

// refusedNets are not allowed for receivers, because services there may trust every client.
var refusedNets = []struct {
	net netip.Prefix
	why string
}{
	{netip.MustParsePrefix("0.0.0.0/8"), "is unspecified"},
	{netip.MustParsePrefix("127.0.0.0/8"), "is loopback"},
	{netip.MustParsePrefix("169.254.0.0/16"), "is link-local, and some clouds' metadata"},
	{netip.MustParsePrefix("192.0.0.0/24"), "is reserved, and some cloud's metadata"}, // Oracle: 192.0.0.192
	{netip.MustParsePrefix("100.100.100.200/32"), "is a cloud's metadata"},            // Alibaba
	{netip.MustParsePrefix("168.63.129.16/32"), "is a cloud's metadata"},              // Azure
	{netip.MustParsePrefix("224.0.0.0/4"), "is multicast"},
	{netip.MustParsePrefix("240.0.0.0/4"), "is reserved"}, // and broadcast

	{netip.MustParsePrefix("::/128"), "is unspecified"},
	{netip.MustParsePrefix("::1/128"), "is loopback"},
	{netip.MustParsePrefix("::/96"), "is reserved"}, // RFC 4291's compatible ones
	{netip.MustParsePrefix("fe80::/10"), "is link-local"},
	{netip.MustParsePrefix("ff00::/8"), "is multicast"},
	{netip.MustParsePrefix("fd00:ec2::/32"), "is a cloud's metadata"},      // AWS: instances, tasks and pods
	{netip.MustParsePrefix("fd20:ce::254/128"), "is a cloud's metadata"},   // Google
	{netip.MustParsePrefix("fd00:42::42/128"), "is a cloud's metadata"},    // Scaleway
	{netip.MustParsePrefix("2001::/32"), "is a tunnel (Teredo)"},           // RFC 4380
	{netip.MustParsePrefix("64:ff9b:1::/48"), "is a translator's (NAT64)"}, // RFC 8215: the IPv4 address in it depends on the network
}

// IPv6 networks that translate to the IPv4 address in their addresses.
var (
	nat64Prefix          = netip.MustParsePrefix("64:ff9b::/96")    // RFC 6052: the last four bytes
	ipv4TranslatedPrefix = netip.MustParsePrefix("::ffff:0:0:0/96") // RFC 2765: the same
	sixTo4Prefix         = netip.MustParsePrefix("2002::/16")       // RFC 3056: those after the prefix
)

// newAddressGuard parses hosts, addresses and networks.
func newAddressGuard(allow []string) (*addressGuard, error) {
	g := &addressGuard{hosts: map[string]bool{}, local: net.InterfaceAddrs}
	for _, text := range allow {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			if prefix.Addr().Is4In6() && prefix.Bits() >= 96 {
				prefix = netip.PrefixFrom(prefix.Addr().Unmap(), prefix.Bits()-96)
			}
			g.nets = append(g.nets, prefix.Masked())
			continue
		}
		if addr, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil && addr.Zone() == "" {
			addr = addr.Unmap()
			g.nets = append(g.nets, netip.PrefixFrom(addr, addr.BitLen()))
			continue
		}
		host := canonicalHost(text)
		if err := checkHost(host); err != nil {
			return nil, fmt.Errorf("callbacks allowed to %q: expected a host, an address or a network such as 10.1.2.0/24", text)
		}
		g.hosts[host] = true
	}
	return g, nil
}

// allowsHost reports whether all addresses of a host are allowed.
func (g *addressGuard) allowsHost(host string) bool { return g.hosts[canonicalHost(host)] }

// check returns nil if a connection to addr is allowed. Errors other than ErrRefused are temporary.
func (g *addressGuard) check(addr netip.Addr, forStranger bool) error {
	addr = addr.WithZone("").Unmap()
	if g.allows(addr) {
		return nil
	}
	if err := g.checkDenylist(addr, forStranger); err != nil {
		return err
	}
	if inner, ok := embeddedIPv4(addr); ok && !g.allows(inner) {
		if err := g.checkDenylist(inner, forStranger); err != nil {
			return fmt.Errorf("%w (as %s)", err, addr)
		}
	}
	return nil
}

// checkAddressOf is check for an address to which a host has resolved. The name of a Service is private, whatever its address.
func (g *addressGuard) checkAddressOf(host string, addr netip.Addr, forStranger bool) error {
	if err := g.check(addr, forStranger); err != nil {
		return err
	}
	host = canonicalHost(host)
	isService := strings.HasSuffix(host, ".svc") || strings.HasSuffix(host, ".cluster.local")
	if isService && !g.allows(addr.WithZone("").Unmap()) {
		return g.checkPrivate(addr, forStranger)
	}
	return nil
}

func (g *addressGuard) allows(addr netip.Addr) bool {
	for _, prefix := range g.nets {
		if prefix.Contains(addr) {
			return true
		}
	}
	return false
}

func (g *addressGuard) checkDenylist(addr netip.Addr, forStranger bool) error {
	for _, r := range refusedNets {
		if r.net.Contains(addr) {
			return refusedError(addr.String(), r.why)
		}
	}
	if g.isPrivate(addr) {
		if err := g.checkPrivate(addr, forStranger); err != nil {
			return err
		}
	}
	local, err := g.local()
	if err != nil {
		return fmt.Errorf("addresses of this host: %w", err)
	}
	for _, a := range local {
		if n, ok := a.(*net.IPNet); ok {
			if own, ok := netip.AddrFromSlice(n.IP); ok && own.Unmap() == addr {
				return refusedError(addr.String(), "is an address of this host")
			}
		}
	}
	return nil
}

func (g *addressGuard) isPrivate(addr netip.Addr) bool {
	if network.IsPrivate(addr) {
		return true
	}
	return g.isInCluster != nil && g.isInCluster(addr)
}

// checkPrivate returns nil if a callback may go to an address that counts as private.
func (g *addressGuard) checkPrivate(addr netip.Addr, forStranger bool) error {
	switch {
	case forStranger: // the stranger reads the error, and must not learn the address of a name
		return refusedError("the receiver", "is private, and the caller has come from a public address or through a proxy without a key")
	case g.denyPrivate:
		return refusedError(addr.String(), "is private (WEIR_CALLBACK_DENY_PRIVATE)")
	}
	return nil
}

func refusedError(to, why string) error {
	return fmt.Errorf("%w: %s %s; to allow it, add it to WEIR_CALLBACK_ALLOW", ErrRefused, to, why)
}

// embeddedIPv4 returns the IPv4 address in an IPv6 address.
func embeddedIPv4(addr netip.Addr) (netip.Addr, bool) {
	if !addr.Is6() {
		return netip.Addr{}, false
	}
	b := addr.As16()
	switch {
	case nat64Prefix.Contains(addr), ipv4TranslatedPrefix.Contains(addr):
		return netip.AddrFrom4([4]byte(b[12:])), true
	case sixTo4Prefix.Contains(addr):
		return netip.AddrFrom4([4]byte(b[2:6])), true
	}
	return netip.Addr{}, false
}
