package portlock

import (
	"errors"
	"io"
	"net"
	"slices"

	"golang.org/x/sys/unix"
)

// A lock is a socket with an abstract name. Like a port, it holds for all users of a network namespace, and leaves
// nothing behind.
func lockAddress(name string) *net.UnixAddr { return &net.UnixAddr{Name: "@" + name} }

func lock(name string) (io.Closer, error) {
	held, err := net.ListenUnixgram("unixgram", lockAddress(name))
	if errors.Is(err, unix.EADDRINUSE) {
		return nil, ErrTaken
	}
	if err != nil {
		return nil, err
	}
	return held, nil
}

func isLocked(e endpoint) bool {
	c, err := net.DialUnix("unixgram", nil, lockAddress(e.lockName()))
	return err == nil && c.Close() == nil
}

// allowsReusePort reports whether the server at a has set SO_REUSEPORT, so that a neighbor can listen beside it at any time.
func (a Address) allowsReusePort() bool {
	return slices.ContainsFunc(a, func(e endpoint) bool { return e.path == "" && len(tcpListeners(e.tcp)) > 0 && canBindReusePort(e) })
}

// canBindReusePort binds a socket that does not listen, and so gets no connection.
func canBindReusePort(e endpoint) bool {
	ip, port := e.tcp.Addr(), int(e.tcp.Port())
	family := unix.AF_INET6
	var address unix.Sockaddr = &unix.SockaddrInet6{Addr: ip.As16(), Port: port}
	if ip.Is4() {
		family = unix.AF_INET
		address = &unix.SockaddrInet4{Addr: ip.As4(), Port: port}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) // or Bind fails
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) // or an earlier server's closed connections block it
	return unix.Bind(fd, address) == nil
}
