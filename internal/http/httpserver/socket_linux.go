package httpserver

import (
	"io"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/http/socket"
)

// unsentBytes returns how many written bytes the peer has not acknowledged, and -1 if that is
// unknown.
func unsentBytes(fd uintptr) int {
	n, err := unix.IoctlGetInt(int(fd), unix.TIOCOUTQ)
	if err != nil {
		return -1
	}
	return n
}

// awaitReadableBytes waits until the socket has n bytes to read, or as many as fit into its buffer, and
// returns how many it has. The error is that of the read deadline, or io.ErrUnexpectedEOF if the
// peer will send nothing more.
func awaitReadableBytes(s *socket.Conn, n int) (arrived int, err error) {
	limited := false // the kernel reports the socket as readable only if it has n bytes
	events := int16(0)
	err = s.Raw.Read(func(fd uintptr) bool {
		arrived = bytesToRead(fd)
		if arrived >= n {
			return true
		}
		if !limited {
			limited = true
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, n)
		}
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN | unix.POLLRDHUP}}
		_, _ = unix.Poll(poll, 0)
		events, arrived = poll[0].Revents, bytesToRead(fd)
		return events != 0
	})
	if limited {
		_ = s.Raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1) })
	}
	if err == nil && arrived < n && events&^unix.POLLIN != 0 {
		err = io.ErrUnexpectedEOF
	}
	return arrived, err
}

// growReceiveBuffer makes the kernel's buffer large enough for n bytes, and for what is sent with them.
func growReceiveBuffer(s *socket.Conn, n int) {
	_ = s.Raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0) // undoes socket.LimitBuffers, since Linux 5.14
		// Setting this option enlarges the buffer, and resetting it does not reduce it.
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, n+n/4)
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1)
	})
}

func bytesToRead(fd uintptr) int {
	n, err := unix.IoctlGetInt(int(fd), unix.TIOCINQ)
	if err != nil {
		return 0
	}
	return n
}
