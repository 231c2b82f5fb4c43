package socket

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Linux lets the buffers of a socket grow to several MiB, and cgroup v2 counts them as memory. A proxy
// between a fast and a slow peer would fill them on both sides.
const (
	// maxUnsentBytes limits what waits to be sent. What is on its way does not count, so distant peers stay fast.
	maxUnsentBytes = 128 << 10
	// lowRTTReceiveBuffer, which the kernel doubles, is enough for a peer within lowRTTThreshold. For others the
	// kernel decides, by how much is read in a round trip.
	lowRTTReceiveBuffer = 192 << 10
	lowRTTThreshold     = 2 * time.Millisecond
	// smallReceiveBuffer, doubled, is the kernel's initial size.
	smallReceiveBuffer = 64 << 10
)

// LimitBuffers limits the kernel's memory for a TCP connection. Call it only when much data is expected: until
// something is read, the kernel's own receive buffer is the smaller one.
func LimitBuffers(c net.Conn) { limitBuffers(c, lowRTTReceiveBuffer) }

// KeepBuffersSmall is LimitBuffers for a reader that may pause together with a thousand others.
func KeepBuffersSmall(c net.Conn) { limitBuffers(c, smallReceiveBuffer) }

func limitBuffers(c net.Conn, receiveBuffer int) {
	sc, ok := c.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		limitUnsentBytes(fd)
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil && time.Duration(info.Min_rtt)*time.Microsecond < lowRTTThreshold {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, receiveBuffer)
		}
	})
}

func limitUnsentBytes(fd uintptr) {
	_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsentBytes)
}
