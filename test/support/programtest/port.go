package programtest

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// nextPort starts at a different port in each process.
var nextPort atomic.Uint32

// Neither outgoing connections nor weir's replicas, builds and Services use these ports. They know
// nothing of the reservations.
const firstPort, lastPort = 6100, 8000

// FreePort returns a TCP port that no program uses. No other call returns it until the test ends,
// even in other processes: a Unix socket with the port in its abstract name reserves it.
func FreePort(t testing.TB) int {
	t.Helper()
	nextPort.CompareAndSwap(0, uint32(os.Getpid()*97%(lastPort-firstPort)+1))
	for try := range 2 * (lastPort - firstPort) {
		port := firstPort + int(nextPort.Add(1))%(lastPort-firstPort)
		reservation, err := net.Listen("unix", fmt.Sprintf("@weir-test-port-%d", port))
		if err != nil {
			continue
		}
		if !isFree(port, try >= lastPort-firstPort) { // reuse only when no other port is left
			_ = reservation.Close()
			continue
		}
		t.Cleanup(func() { _ = reservation.Close() })
		return port
	}
	t.Fatal("no free port")
	return 0
}

// isFree binds the port but does not listen. A child process that another test is just starting
// has a copy of the socket, and would block the port if the socket listened. Without reuse, the closed
// connections of an earlier server count too, as they do for a server without SO_REUSEADDR.
func isFree(port int, reuse bool) bool {
	fd, address := openSocket(port)
	if fd < 0 {
		return false
	}
	defer unix.Close(fd)
	setReuse := func() bool { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) == nil }
	return (!reuse || setReuse()) && unix.Bind(fd, address) == nil && setReuse() // the last one is for such a copy
}

// openSocket returns a socket that child processes do not inherit, and the address of the port on
// all interfaces.
func openSocket(port int) (fd int, address unix.Sockaddr) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	address = &unix.SockaddrInet6{Port: port}
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM, 0)
	if err != nil { // no IPv6 here
		address = &unix.SockaddrInet4{Port: port}
		if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0); err != nil {
			return -1, nil
		}
	}
	unix.CloseOnExec(fd)
	return fd, address
}

// FreeAddr returns a FreePort with the loopback address.
func FreeAddr(t testing.TB) string {
	t.Helper()
	return address(FreePort(t))
}

// Listen listens at a FreeAddr. After the test has closed the listener, no other test gets its port, and so
// connections are refused.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", FreeAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
