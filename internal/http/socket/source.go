package socket

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
)

// IsLocalhost reports whether a peer, as in http.Request.RemoteAddr, is 127.0.0.1 or ::1. Other loopback addresses
// stand for callers from elsewhere, as 127.0.0.6 does in Istio.
func IsLocalhost(peer string) bool {
	return strings.HasPrefix(peer, "127.0.0.1:") || strings.HasPrefix(peer, "[::1]:")
}

// SetSource makes d connect from an address of this machine. It replaces d.Control.
func SetSource(d *net.Dialer, from netip.Addr) {
	d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	d.Control = func(_, _ string, raw syscall.RawConn) error { return raw.Control(choosePortAtConnect) }
}

// IsLostSource reports whether this machine can no longer send from an address. It sends nothing, and is false if it cannot tell.
func IsLostSource(from netip.Addr) bool {
	const anyPort = 9
	c, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0)), net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, anyPort)))
	if err == nil {
		_ = c.Close()
	}
	return errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.ENETUNREACH) // the second with ip_nonlocal_bind
}
