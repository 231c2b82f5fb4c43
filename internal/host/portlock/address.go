package portlock

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// localDialTimeout limits the wait for a name or a connection. Those of this machine take much less.
const localDialTimeout = time.Second

// Address has the places on this machine to which a connection may go. It is empty for another machine.
type Address []endpoint

// endpoint is a TCP address or the path of a Unix socket, in only one spelling.
type endpoint struct {
	tcp  netip.AddrPort
	path string
}

// lockName must never change, because it is how versions recognize each other.
func (e endpoint) lockName() string {
	if e.path != "" {
		return fmt.Sprintf("weir-claim-%x", sha256.Sum256([]byte(e.path)))
	}
	return "weir-claim-" + e.tcp.String()
}

// ResolveURL is Resolve for a value of upstream_url.
func ResolveURL(ctx context.Context, upstream string) Address {
	u, err := url.Parse(upstream)
	if err != nil {
		return nil
	}
	if u.Scheme == "unix" {
		return Resolve(ctx, "unix", u.Path)
	}
	return Resolve(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80")))
}

// Resolve takes the arguments of net.Dial. The result is empty if they are invalid.
func Resolve(ctx context.Context, network, address string) (a Address) {
	if network == "unix" {
		return Address{{path: realPath(address)}}
	}
	host, portText, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || host == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, localDialTimeout)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for _, ip := range ips {
		ip = loopbackIfUnspecified(ip.Unmap())
		if isLocal(ip) {
			a = append(a, endpoint{tcp: netip.AddrPortFrom(ip, uint16(port))})
		}
	}
	return a
}

// loopbackIfUnspecified returns where the kernel sends a connection to ip.
func loopbackIfUnspecified(ip netip.Addr) netip.Addr {
	switch ip {
	case netip.IPv4Unspecified():
		return proctable.Loopback4
	case netip.IPv6Unspecified():
		return netip.IPv6Loopback()
	}
	return ip
}

func isLocal(ip netip.Addr) bool {
	if ip.IsLoopback() {
		return true
	}
	c, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip.AsSlice()})
	return err == nil && c.Close() == nil
}

// realPath follows the links in as much of a path as exists.
func realPath(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	dir := filepath.Dir(path)
	if dir == path {
		return path
	}
	return filepath.Join(realPath(dir), filepath.Base(path))
}

// acceptsConnections reports whether a server listens at a.
func (a Address) acceptsConnections(ctx context.Context) bool {
	dialer := net.Dialer{Timeout: localDialTimeout}
	return slices.ContainsFunc(a, func(e endpoint) bool {
		network, address := "tcp", e.tcp.String()
		if e.path != "" {
			network, address = "unix", e.path
		}
		c, err := dialer.DialContext(ctx, network, address)
		return err == nil && c.Close() == nil
	})
}
