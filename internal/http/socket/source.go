package socket

import (
	"net"
	"net/netip"
	"strings"
	"syscall"
)

// IsLoopback reports whether a peer, as in http.Request.RemoteAddr, is on loopback.
func IsLoopback(peer string) bool {
	return strings.HasPrefix(peer, "127.") || strings.HasPrefix(peer, "[::1]:")
}

// SetSource makes d connect from an address of this machine. It replaces d.Control.
func SetSource(d *net.Dialer, from netip.Addr) {
	d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	d.Control = func(_, _ string, raw syscall.RawConn) error { return raw.Control(choosePortAtConnect) }
}
