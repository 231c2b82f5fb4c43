package socket

import (
	"cmp"
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ListenHTTP is net.Listen for a TCP server whose clients speak first. Its connections cost a third of
// the system calls, but are no *net.TCPConn before Conn.Detach, and net/http's server does not
// understand their timeouts. Serve them with Conn.StartTask. Only one goroutine may call Accept.
//
// The kernel lets the response acknowledge the first request too. So a server that waits for the rest
// of that request must call Conn.QuickAck or set Conn.AckBeforeWait.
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
	raw, _ := standard.(*net.TCPListener).SyscallConn() // fails only for nil
	fd, err := dupDescriptor(raw)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: standard.Addr(), Err: err}
	}
	setInheritedOptions(fd)
	l := &listener{stream: newEventLoopConn(fd, loops[0], nil), addr: standard.Addr(), loops: loops}
	l.onReadable = l.tryAccept
	return l, nil
}

// acceptorExtraOpsBeforeYield lets one task accept enough connections for all loops, also while its own has long rounds.
const acceptorExtraOpsBeforeYield = (maxLoops - 1) * maxOpsBeforeYield

// RunAcceptLoop calls accept, the only caller of Accept, and waits for it. If l comes from ListenHTTP, accept runs as
// a task, so that a loop under load gets its connections without another thread. Otherwise its argument is nil.
func RunAcceptLoop(l net.Listener, accept func(*Task) error) error {
	own, ok := l.(*listener)
	if !ok {
		return accept(nil)
	}
	result := make(chan error, 1)
	t := &Task{loop: own.stream.loop, bonus: acceptorExtraOpsBeforeYield}
	t.main = func() { result <- accept(t) }
	own.stream.task, own.stream.reader = t, t
	t.loop.wake(t)
	return <-result
}

// setInheritedOptions sets once what package net sets for each connection, and what ListenHTTP needs.
func setInheritedOptions(fd uintptr) {
	limitUnsentBytes(fd)
	_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	for option, value := range map[int]int{unix.TCP_KEEPIDLE: 15, unix.TCP_KEEPINTVL: 15, unix.TCP_KEEPCNT: 9, unix.TCP_NODELAY: 1, unix.TCP_QUICKACK: 0} {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value)
	}
}

type listener struct {
	stream *eventLoopConn
	addr   net.Addr
	deferAcceptState

	loops []*eventLoop

	// onReadable and its results are fields so that a call does not allocate.
	onReadable func(fd uintptr) bool
	client     uintptr
	from       unix.RawSockaddrAny
	errno      syscall.Errno
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }

// Close implements net.Listener.
func (l *listener) Close() error { return l.stream.Close() }

// SyscallConn implements syscall.Conn.
func (l *listener) SyscallConn() (syscall.RawConn, error) { return l.stream.SyscallConn() }

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	err := l.stream.read(l.onReadable)
	if err == nil && l.errno != 0 {
		err = os.NewSyscallError("accept4", l.errno)
	}
	if err != nil {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.addr, Err: err}
	}
	l.countConnection()
	s := newEventLoopConn(l.client, l.leastUsedLoop(), &peerAddress{addressOf(&l.from)})
	s.accepted = true
	s.loop.clients.Add(1)
	return s, nil
}

// leastUsedLoop returns the first of the loops with the fewest clients. Clients that come one after the other thus
// stay in the listener's loop, as does their connection to the upstream, and no other loop has to wake up.
func (l *listener) leastUsedLoop() *eventLoop {
	return slices.MinFunc(l.loops, func(a, b *eventLoop) int { return cmp.Compare(a.clients.Load(), b.clients.Load()) })
}

func (l *listener) tryAccept(fd uintptr) (done bool) {
	for {
		size := uint32(unix.SizeofSockaddrAny)
		l.client, _, l.errno = syscall.RawSyscall6(unix.SYS_ACCEPT4, fd, uintptr(unsafe.Pointer(&l.from)),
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
