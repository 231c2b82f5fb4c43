package socket

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ListenHTTP is net.Listen for a TCP server whose clients speak first. Its connections cost a third of
// the system calls, but are no *net.TCPConn before Conn.Detach, and net/http's server does not
// understand their timeouts. Serve them with Conn.Go. Only one goroutine may call Accept.
//
// The kernel lets the response acknowledge the first request too. So a server that waits for the rest
// of that request must call Conn.Acknowledge or set Conn.AckBeforeWait.
func ListenHTTP(address string) (net.Listener, error) {
	loops, err := startLoops()
	if err != nil {
		return nil, err
	}
	var config net.ListenConfig
	config.SetMultipathTCP(false) // it makes every connection slower, and its clients fall back to TCP
	standard, err := config.Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, err
	}
	defer standard.Close()
	file, err := standard.(*net.TCPListener).File() // only a file lets others wait for connections
	if err != nil {
		return nil, err
	}
	l := &listener{File: file, addr: standard.Addr(), loops: loops}
	l.onReadable = l.tryAccept
	if l.raw, err = file.SyscallConn(); err == nil {
		err = l.raw.Control(setInheritedOptions)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return l, nil
}

// setInheritedOptions sets once what package net sets for each connection, and what ListenHTTP needs.
func setInheritedOptions(fd uintptr) {
	_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	for option, value := range map[int]int{unix.TCP_KEEPIDLE: 15, unix.TCP_KEEPINTVL: 15, unix.TCP_KEEPCNT: 9, unix.TCP_NODELAY: 1, unix.TCP_QUICKACK: 0} {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value)
	}
}

type listener struct {
	*os.File
	raw  syscall.RawConn
	addr net.Addr
	deferral

	loops    []*loop // get the connections in turn
	accepted uint

	// onReadable and its results are fields so that a call does not allocate.
	onReadable func(fd uintptr) bool
	fd         uintptr
	peer       unix.RawSockaddrAny
	errno      syscall.Errno
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	err := l.raw.Read(l.onReadable)
	switch {
	case err == nil && l.errno == 0:
		l.countConnection()
		l.accepted++
		return newStream(l.fd, l.loops[l.accepted%uint(len(l.loops))], &peerAddress{addressOf(&l.peer)}), nil
	case err == nil:
		err = os.NewSyscallError("accept4", l.errno)
	case !errors.Is(err, os.ErrDeadlineExceeded):
		err = net.ErrClosed
	}
	return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.addr, Err: err}
}

func (l *listener) tryAccept(fd uintptr) bool {
	for {
		size := uint32(unix.SizeofSockaddrAny)
		l.fd, _, l.errno = syscall.RawSyscall6(unix.SYS_ACCEPT4, fd, uintptr(unsafe.Pointer(&l.peer)),
			uintptr(unsafe.Pointer(&size)), unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0, 0)
		if l.errno != unix.EINTR && l.errno != unix.ECONNABORTED {
			return l.errno != unix.EAGAIN
		}
	}
}

// addressOf converts an address of IPv4 or IPv6.
func addressOf(raw *unix.RawSockaddrAny) netip.AddrPort {
	v4, v6 := (*unix.RawSockaddrInet4)(unsafe.Pointer(raw)), (*unix.RawSockaddrInet6)(unsafe.Pointer(raw))
	ip := netip.AddrFrom4(v4.Addr)
	if raw.Addr.Family == unix.AF_INET6 {
		ip = netip.AddrFrom16(v6.Addr).Unmap()
		if v6.Scope_id != 0 {
			ip = ip.WithZone(zoneName(v6.Scope_id))
		}
	}
	return netip.AddrPortFrom(ip, binary.BigEndian.Uint16((*[2]byte)(unsafe.Pointer(&v4.Port))[:]))
}

func zoneName(index uint32) string {
	if device, err := net.InterfaceByIndex(int(index)); err == nil {
		return device.Name
	}
	return strconv.Itoa(int(index))
}

type peerAddress struct{ netip.AddrPort }

// Network implements net.Addr.
func (*peerAddress) Network() string { return "tcp" }
