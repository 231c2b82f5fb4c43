package socket

import (
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ReadEach waits for data and gives it to use, which then owns the Buffer, until use returns false or there
// is an error. For a connection of ListenHTTP, use runs inside the read and so must not read from s. That
// saves a read that would come too early: whenever one begins, Go forgets whether the socket was readable.
func (s *Conn) ReadEach(use func(b *Buffer, n int) bool) error {
	a, ok := s.Conn.(*accepted)
	if !ok {
		return s.readEach(use)
	}
	p, err := a.file()
	if err != nil {
		return err
	}
	_, err = s.result(p.raw.Read(func(fd uintptr) bool {
		for drained := false; !drained; {
			b := NewBuffer()
			if s.read, drained, s.readErr = receive(fd, b[:]); s.read == 0 {
				b.Free()
				return s.readErr != syscall.EAGAIN
			}
			// Close sets closing before it checks lent, so at least one of the two notices the other.
			if a.lent.Store(true); a.closing.Load() {
				s.readErr = net.ErrClosed
				return true
			}
			more := use(b, s.read)
			if a.lent.Store(false); !more {
				return true
			}
		}
		return false
	}))
	return err
}

// receive is read that also reports whether the socket certainly has nothing left, not even its end.
func receive(fd uintptr, p []byte) (n int, drained bool, err error) {
	var control struct {
		unix.Cmsghdr
		left, _ int32 // TCP_INQ
	}
	vector := unix.Iovec{Base: &p[0]}
	vector.SetLen(len(p))
	message := unix.Msghdr{Iov: &vector, Iovlen: 1, Control: (*byte)(unsafe.Pointer(&control))}
	message.SetControllen(int(unsafe.Sizeof(control)))
	for {
		n, _, errno := syscall.RawSyscall(unix.SYS_RECVMSG, fd, uintptr(unsafe.Pointer(&message)), 0)
		if errno == 0 {
			return int(n), control.Level == unix.IPPROTO_TCP && control.Type == unix.TCP_CM_INQ && control.left == 0, nil
		} else if errno != unix.EINTR {
			return 0, false, errno
		}
	}
}
