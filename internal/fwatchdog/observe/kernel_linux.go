package observe

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	groupTCP4Destroy, groupTCP6Destroy = 1, 3
	// eventBuffer is for about 800 events. The kernel grants at most net.core.rmem_max, often less than half of it.
	eventBuffer = 512 << 10
	// maxEvents ends a read of events that arrive as fast as they are read.
	maxEvents = 4096
	// kernelTimeout limits the wait for a part of a dump, and for the event of the self-test.
	kernelTimeout = 2 * time.Second
)

// sockDiag reads the sockets of the network namespace through NETLINK_SOCK_DIAG, which needs no capability.
type sockDiag struct {
	events int
	buffer [32 << 10]byte // the kernel's largest datagram
	socket socket
}

func openSockDiag() (*sockDiag, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, fmt.Errorf("open sock_diag: %w", err)
	}
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, eventBuffer)
	_ = unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}) // if this fails, no events arrive
	return &sockDiag{events: fd}, nil
}

func openPortKernel() portKernel {
	if k, err := openSockDiag(); err == nil {
		return k
	}
	return nil
}

// limitTo attaches a filter, because the other sockets of a busy machine would fill the buffer.
func (k *sockDiag) limitTo(ports []uint16) error {
	ports = ports[:min(len(ports), math.MaxUint8)]
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: headerSize + 4}}
	for i, port := range ports {
		filter = append(filter, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: uint32(port), Jt: uint8(len(ports) - i)})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET}, unix.SockFilter{Code: unix.BPF_RET, K: math.MaxUint32})
	return unix.SetsockoptSockFprog(k.events, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
}

func openKernel() (kernel, error) {
	k, err := openSockDiag()
	if err != nil {
		return nil, err
	}
	if err := k.selfTest(); err != nil {
		k.close()
		return nil, err
	}
	return k, nil
}

// selfTest checks that a dump has sockets, of which the observer's listener is one, and that closing a socket
// causes an event. A sandbox, or a kernel without a module, may accept the requests and report nothing.
func (k *sockDiag) selfTest() error {
	found := false
	if _, err := k.dump(true, func(*socket) { found = true }); err != nil {
		return fmt.Errorf("list sockets: %w", err)
	} else if !found {
		return errors.New("the kernel lists no sockets with byte counts, which needs Linux 4.19 and tcp_diag")
	}
	if err := k.subscribe(true); err != nil {
		return fmt.Errorf("subscribe to closed sockets: %w", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("create a socket: %w", err)
	}
	_ = unix.Close(fd)
	found = false
	for end := time.Now().Add(kernelTimeout); !found; {
		if time.Now().After(end) {
			return errors.New("the kernel does not report closed sockets")
		}
		k.wait(time.Until(end))
		_ = k.closed(func(*socket) { found = true })
	}
	return nil
}

func (k *sockDiag) subscribe(on bool) error {
	option := unix.NETLINK_DROP_MEMBERSHIP
	if on {
		option = unix.NETLINK_ADD_MEMBERSHIP
	}
	return errors.Join(unix.SetsockoptInt(k.events, unix.SOL_NETLINK, option, groupTCP4Destroy),
		unix.SetsockoptInt(k.events, unix.SOL_NETLINK, option, groupTCP6Destroy))
}

func (k *sockDiag) wait(limit time.Duration) {
	_, _ = unix.Poll([]unix.PollFd{{Fd: int32(k.events), Events: unix.POLLIN}}, int(max(0, limit.Milliseconds()+1)))
}

func (k *sockDiag) closed(visit func(*socket)) (lost error) {
	for range maxEvents {
		n, err := unix.Read(k.events, k.buffer[:])
		if err == nil {
			_, err = parseMessages(k.buffer[:n], &k.socket, visit)
		}
		if err == unix.EAGAIN {
			break
		} else if err != nil && err != unix.EINTR {
			lost = err
		}
	}
	return lost
}

func (k *sockDiag) dump(onlyListeners bool, visit func(*socket)) (cost time.Duration, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer func(before time.Duration) { cost = threadTime() - before }(threadTime())
	// A new socket for each dump, so that nothing remains of one that has failed.
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Close(fd) }()
	timeout := unix.NsecToTimeval(int64(kernelTimeout))
	_ = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &timeout)
	states := uint32(1 << stateListen) // the kernel reports listeners first
	if !onlyListeners {
		states |= 1<<stateEstablished | 1<<stateFinWait1 | 1<<stateFinWait2 | 1<<stateCloseWait | 1<<stateLastAck | 1<<stateClosing
	}
	// TCPDIAG_GETSOCK with an inet_diag_req gets IPv4 and IPv6 in one walk through the node's hash table.
	// SOCK_DIAG_BY_FAMILY would need two.
	var request [headerSize + 60]byte
	native.PutUint32(request[:], uint32(len(request)))
	native.PutUint16(request[4:], messageGetSock)
	native.PutUint16(request[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
	request[headerSize+3] = 1 << (attributeInfo - 1)
	native.PutUint32(request[headerSize+52:], states)
	if _, err := unix.Write(fd, request[:]); err != nil {
		return 0, err
	}
	for {
		n, err := unix.Read(fd, k.buffer[:])
		if err == unix.EINTR {
			continue
		} else if err != nil {
			return 0, err
		}
		if done, err := parseMessages(k.buffer[:n], &k.socket, visit); done || err != nil {
			return 0, err
		}
	}
}

// threadTime is the CPU time of this thread. Unlike the clock, it does not depend on the node's load.
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t)
	return time.Duration(t.Nano())
}

func (k *sockDiag) close() { _ = unix.Close(k.events) }
