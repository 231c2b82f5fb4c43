//go:build !race

package socket

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These functions call the kernel without telling Go's scheduler, because a non-blocking socket
// does not block. Unlike read and write, the calls for sockets skip the checks for files. p must not be empty.

func read(fd uintptr, p []byte) (int, error) {
	return rawSyscall(unix.SYS_RECVFROM, fd, p)
}

func write(fd uintptr, p []byte) (int, error) {
	return rawSyscall(unix.SYS_SENDTO, fd, p)
}

// writeAll writes the pieces before the first empty one. With more, the kernel holds back the last packet.
func writeAll(fd uintptr, pieces *[3][]byte, more bool) (int, error) {
	var vector [len(pieces)]unix.Iovec
	count := 0
	for ; count < len(pieces) && len(pieces[count]) > 0; count++ {
		vector[count].Base = &pieces[count][0]
		vector[count].SetLen(len(pieces[count]))
	}
	message, flags := unix.Msghdr{Iov: &vector[0]}, uintptr(0)
	message.SetIovlen(count)
	if more {
		flags = unix.MSG_MORE
	}
	for {
		n, _, errno := syscall.RawSyscall(unix.SYS_SENDMSG, fd, uintptr(unsafe.Pointer(&message)), flags)
		if errno == 0 {
			return int(n), nil
		} else if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

func closeWrite(fd uintptr) { _, _, _ = syscall.RawSyscall(unix.SYS_SHUTDOWN, fd, unix.SHUT_WR, 0) }

func readable(fd uintptr) bool {
	poll, noWait := unix.PollFd{Fd: int32(fd), Events: unix.POLLIN}, unix.Timespec{}
	for {
		n, _, errno := syscall.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&poll)), 1, uintptr(unsafe.Pointer(&noWait)), 0, 0, 0)
		if errno != syscall.EINTR {
			return n != 0
		}
	}
}

func rawSyscall(trap, fd uintptr, p []byte) (int, error) {
	for {
		n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)), 0, 0, 0)
		switch errno {
		case 0:
			return int(n), nil
		case syscall.EINTR: // Go's scheduler sends signals
		default:
			return 0, errno
		}
	}
}
