package socket

import "golang.org/x/sys/unix"

func quickAck(fd uintptr) {
	_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1) // fails with a Unix socket
}
