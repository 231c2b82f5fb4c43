package sockdiag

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
	// eventBufferSize is for about 800 events. The kernel grants at most net.core.rmem_max, often less than half of it.
	eventBufferSize = 512 << 10
	// maxEvents ends a read of events that arrive as fast as they are read.
	maxEvents = 4096
)

// Monitor is a Client that also learns of the TCP sockets that are closed. Only Wait may run at the same time as
// another method.
type Monitor struct {
	Client
	events int
}

// OpenMonitor returns a Monitor that has not subscribed yet.
func OpenMonitor() (*Monitor, error) {
	fd, err := openNetlink(0)
	if err != nil {
		return nil, fmt.Errorf("open sock_diag: %w", err)
	}
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, eventBufferSize)
	_ = unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}) // if this fails, no events arrive
	return &Monitor{events: fd}, nil
}

// FilterPorts makes EachClosed report only these local ports, because the other sockets of a busy machine would fill the buffer.
func (m *Monitor) FilterPorts(ports []uint16) error {
	ports = ports[:min(len(ports), math.MaxUint8)]
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: headerSize + 4}}
	for i, port := range ports {
		filter = append(filter, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: uint32(port), Jt: uint8(len(ports) - i)})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET}, unix.SockFilter{Code: unix.BPF_RET, K: math.MaxUint32})
	return unix.SetsockoptSockFprog(m.events, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
}

// SelfTest checks that a dump has sockets, so the caller must have a listener, and that closing a socket
// causes an event. A sandbox, or a kernel without a module, may accept the requests and report nothing.
func (m *Monitor) SelfTest() error {
	found := false
	if _, err := m.Dump(true, func(*TCPSocket) { found = true }); err != nil {
		return fmt.Errorf("list sockets: %w", err)
	} else if !found {
		return errors.New("the kernel lists no sockets with byte counts, which needs Linux 4.19 and tcp_diag")
	}
	if err := m.Subscribe(true); err != nil {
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
		m.Wait(time.Until(end))
		_ = m.EachClosed(func(*TCPSocket) { found = true })
	}
	return nil
}

// Subscribe turns the reports of closed sockets on or off.
func (m *Monitor) Subscribe(on bool) error {
	option := unix.NETLINK_DROP_MEMBERSHIP
	if on {
		option = unix.NETLINK_ADD_MEMBERSHIP
	}
	return errors.Join(unix.SetsockoptInt(m.events, unix.SOL_NETLINK, option, groupTCP4Destroy),
		unix.SetsockoptInt(m.events, unix.SOL_NETLINK, option, groupTCP6Destroy))
}

// Wait returns when EachClosed has something to visit, or after limit.
func (m *Monitor) Wait(limit time.Duration) {
	_, _ = unix.Poll([]unix.PollFd{{Fd: int32(m.events), Events: unix.POLLIN}}, int(max(0, limit.Milliseconds()+1)))
}

// EachClosed visits the sockets that were closed since the last call. An error means that some are missing.
func (m *Monitor) EachClosed(visit func(*TCPSocket)) (lost error) {
	for range maxEvents {
		n, err := unix.Read(m.events, m.buffer[:])
		if err == nil {
			_, err = parseMessages(m.buffer[:n], func(report []byte) error { return m.socket.parse(report, visit) })
		}
		if err == unix.EAGAIN {
			break
		} else if err != nil && err != unix.EINTR {
			lost = err
		}
	}
	return lost
}

// Dump is EachTCP, and also returns the CPU time that it took.
func (m *Monitor) Dump(onlyListeners bool, visit func(*TCPSocket)) (cost time.Duration, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before := threadCPUTime()
	err = m.EachTCP(onlyListeners, visit)
	return threadCPUTime() - before, err
}

// threadCPUTime is the CPU time of this thread. Unlike the clock, it does not depend on the node's load.
func threadCPUTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t)
	return time.Duration(t.Nano())
}

// Close releases the socket on which the kernel reports.
func (m *Monitor) Close() { _ = unix.Close(m.events) }
