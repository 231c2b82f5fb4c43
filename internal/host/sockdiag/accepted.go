package sockdiag

import (
	"errors"
	"net"
	"syscall"
)

var errNotListed = errors.New("the kernel does not list the connection")

// IsAccepted reports whether a server has accepted a client's TCP or Unix connection, and still has it. Until then, the
// server's end has no inode. It returns an error if the kernel does not tell, as for a server in another network namespace.
func IsAccepted(client net.Conn) (bool, error) {
	switch c := client.(type) {
	case *net.TCPConn:
		server, own := c.RemoteAddr().(*net.TCPAddr).AddrPort(), c.LocalAddr().(*net.TCPAddr).AddrPort()
		inode, _, err := SocketAt(unmap(server), unmap(own))
		return inode != 0, err
	case *net.UnixConn:
		return isUnixAccepted(c)
	}
	return false, errNotListed
}

func isUnixAccepted(client *net.UnixConn) (accepted bool, _ error) {
	raw, err := client.SyscallConn()
	if err != nil {
		return false, err
	}
	var own syscall.Stat_t
	_ = raw.Control(func(fd uintptr) { _ = syscall.Fstat(int(fd), &own) }) // after a failure, no socket has its inode
	missing := errNotListed
	err = new(Client).EachUnix(false, func(s UnixSocket) {
		if uint64(s.Inode) == own.Ino {
			accepted, missing = s.Peer != 0, nil
		}
	})
	return accepted, errors.Join(err, missing)
}
