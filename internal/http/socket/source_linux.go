package socket

import "golang.org/x/sys/unix"

// choosePortAtConnect lets the kernel use a port again whose last connection is in TIME_WAIT. bind would run out of them.
func choosePortAtConnect(fd uintptr) {
	_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // sandboxes may lack it
}
