package proxy

import (
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout sets how long sent data may remain unacknowledged.
func setUserTimeout(fd int, timeout time.Duration) {
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
}

// waitsForLivePeer reports whether there is data to deliver, and the peer has missed at most one probe.
func waitsForLivePeer(fd int) bool {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || info.Notsent_bytes+info.Unacked == 0 || info.Probes > 1 {
		return false
	}
	// A machine without memory for sockets drops data, but responds to it. Both times are ages.
	return info.Retransmits == 0 || info.Last_ack_recv <= info.Last_data_sent
}

// bytesAcked returns how many bytes the peer has acknowledged.
func bytesAcked(fd int) (n int64, ok bool) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || info.Bytes_acked == 0 {
		return 0, false
	}
	return int64(info.Bytes_acked) - 1, true // the SYN counts as one
}
