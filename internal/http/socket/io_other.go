//go:build unix && (!linux || race)

package socket

import (
	"syscall"

	"golang.org/x/sys/unix"
)

func read(fd uintptr, p []byte) (int, error) {
	for {
		n, err := syscall.Read(int(fd), p)
		if err != syscall.EINTR { // Go's scheduler sends signals
			return n, err
		}
	}
}

func write(fd uintptr, p []byte) (int, error) {
	for {
		n, err := syscall.Write(int(fd), p)
		if err != syscall.EINTR {
			return n, err
		}
	}
}

func writeAll(fd uintptr, pieces *[3][]byte, _ bool) (int, error) {
	if len(pieces[1]) == 0 {
		return write(fd, pieces[0])
	}
	for {
		n, err := unix.Writev(int(fd), pieces[:])
		if err != syscall.EINTR {
			return n, err
		}
	}
}

func closeWrite(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_WR) }

func readable(fd uintptr) bool {
	poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	for {
		if n, err := unix.Poll(poll, 0); err != unix.EINTR {
			return n != 0
		}
	}
}
