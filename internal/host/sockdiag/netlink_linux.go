package sockdiag

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// sharedSocket is the socket for single queries. To open one takes longer than such a query, whose one reply is there at once.
var sharedSocket struct {
	sync.Mutex
	open bool
	fd   int
}

// run calls visit with the report of each socket, which is a part of buffer. A dump gets a new netlink socket, so that
// nothing remains of one that has failed.
func (q query) run(buffer []byte, visit func(report []byte) error) (err error) {
	if q.single {
		sharedSocket.Lock()
		defer sharedSocket.Unlock()
		if !sharedSocket.open {
			sharedSocket.fd, err = openNetlink(0)
			if err != nil {
				return err
			}
			sharedSocket.open = true
		}
		return q.runOn(sharedSocket.fd, buffer, visit)
	}
	fd, err := openNetlink(q.timeout)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	return q.runOn(fd, buffer, visit)
}

func (q query) runOn(fd int, buffer []byte, visit func(report []byte) error) error {
	request := make([]byte, headerSize, 128)
	request = append(request, q.body...)
	nativeEndian.PutUint32(request, uint32(len(request)))
	nativeEndian.PutUint16(request[4:], q.kind)
	flags := uint16(unix.NLM_F_REQUEST)
	if !q.single {
		flags |= unix.NLM_F_DUMP
	}
	nativeEndian.PutUint16(request[6:], flags)
	if _, err := unix.Write(fd, request); err != nil {
		return err
	}
	for {
		n, err := unix.Read(fd, buffer)
		switch {
		case err == unix.EINTR:
			continue
		case err != nil:
			return err
		case n == 0:
			return errors.ErrUnsupported
		}
		done, err := parseMessages(buffer[:n], visit)
		if done || q.single || err != nil {
			return err
		}
	}
}

// openNetlink returns a socket on which a read waits at most for timeout.
func openNetlink(timeout time.Duration) (int, error) {
	kind := unix.SOCK_RAW | unix.SOCK_CLOEXEC
	if timeout == 0 {
		kind |= unix.SOCK_NONBLOCK
	}
	fd, err := unix.Socket(unix.AF_NETLINK, kind, unix.NETLINK_SOCK_DIAG)
	if err == nil && timeout > 0 {
		limit := unix.NsecToTimeval(int64(timeout))
		_ = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit)
	}
	return fd, err
}
