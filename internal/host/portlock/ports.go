package portlock

import (
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// PortPool is a range of TCP ports to give to programs. Whoever listens on such a port counts as its program, because that
// may be Docker's daemon. So nobody else may get it by chance: the range must lie outside of the ports that the kernel
// chooses, and all processes that take ports from it lock them. It is safe for concurrent use.
type PortPool struct {
	first, count int // of the blocks
	size         int // of each
	next         atomic.Uint32
}

// NewPortPool returns the range from first to last, which is given out in blocks of consecutive ports.
func NewPortPool(first, last, block int) *PortPool {
	p := &PortPool{first: first, count: (last - first + 1) / block, size: block}
	p.next.Store(uint32(rand.IntN(p.count)))
	return p
}

// Port is the first port of a reserved block. The zero value is none.
type Port struct {
	Number int
	lock   io.Closer // nil if the system has none to give
}

// Release ends the reservation, as does the end of this process.
func (p Port) Release() {
	if p.lock != nil {
		_ = p.lock.Close()
	}
}

// Reserve returns the next block that is free. It takes one with closed connections only if no other is left, because
// they block a server without SO_REUSEADDR.
func (p *PortPool) Reserve() (Port, error) {
	for try := range 2 * p.count {
		index, reuse := int(p.next.Add(1))%p.count, try >= p.count
		if reuse { // other goroutines move next too, and this pass must leave out none
			index = try - p.count
		}
		port := Port{Number: p.first + index*p.size}
		held, err := lock(fmt.Sprint("weir-port-", port.Number)) // versions recognize each other by this name
		if err == ErrTaken {
			continue
		}
		port.lock = held
		if p.isFree(port.Number, reuse) {
			return port, nil
		}
		port.Release()
	}
	return Port{}, fmt.Errorf("no free port from %d to %d", p.first, p.first+p.count*p.size-1)
}

func (p *PortPool) isFree(block int, reuse bool) bool {
	for i := range p.size {
		if !canBind(block+i, reuse) {
			return false
		}
	}
	return true
}

// canBind does not listen: a child that is being started has a copy of the socket, which would block the port.
func canBind(port int, reuse bool) bool {
	fd, address, err := openSocket(port)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	allowReuse := func() bool { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) == nil }
	if reuse && !allowReuse() {
		return false
	}
	return unix.Bind(fd, address) == nil && allowReuse() // for such a copy
}

// openSocket returns a socket that children do not inherit, and the address of the port on all interfaces.
func openSocket(port int) (fd int, address unix.Sockaddr, err error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	address = &unix.SockaddrInet6{Port: port}
	fd, err = unix.Socket(unix.AF_INET6, unix.SOCK_STREAM, 0)
	if err == nil {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 0) // the system's default may leave out IPv4
	} else {
		address = &unix.SockaddrInet4{Port: port}
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	}
	if err == nil {
		unix.CloseOnExec(fd)
	}
	return fd, address, err
}
