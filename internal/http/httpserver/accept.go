package httpserver

import (
	"errors"
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/http/socket"
)

// accept starts connections until the listener fails. t is the task that calls it, or nil.
func (s *Server) accept(l net.Listener, t *socket.Task) error {
	for retry := time.Duration(0); ; {
		nc, err := l.Accept()
		if err == nil {
			retry = 0
			s.startConn(nc)
			s.Evictor.afterAccept(t, nil)
			continue
		}
		t.MarkBlocking()
		switch {
		case s.draining.Load():
			s.acceptBacklog(l)
			return http.ErrServerClosed
		case isTemporary(err): // for example too many open files
			retry = min(max(2*retry, 5*time.Millisecond), time.Second)
			s.logf("connection not accepted: %v; trying again in %s", err, retry)
			s.Evictor.afterAccept(t, err)
			time.Sleep(retry)
		case errors.Is(err, net.ErrClosed):
			return http.ErrServerClosed
		default:
			return err
		}
	}
}

func isTemporary(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && errno.Temporary()
}

// interruptAccept makes a blocked Accept and all later calls fail. The caller holds mu.
func (s *Server) interruptAccept() {
	l := s.listener
	if d, ok := l.(interface{ Interrupt(grace time.Duration) }); ok { // from socket.ListenHTTP
		d.Interrupt(s.firstByteTimeout)
		return
	}
	if d, ok := l.(interface{ SetDeadline(time.Time) error }); ok {
		_ = d.SetDeadline(time.Unix(1, 0))
		return
	}
	_ = l.Close()
}

// acceptBacklog starts the connections that the kernel has established but Accept has not
// returned. It does not wait for others. Closing the listener would reset them.
func (s *Server) acceptBacklog(l net.Listener) {
	sc, ok := l.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return
	}
	for {
		fd, acceptErr := -1, error(nil)
		syscall.ForkLock.RLock() // no process starts before CloseOnExec
		err := raw.Control(func(listening uintptr) {
			fd, _, acceptErr = unix.Accept(int(listening))
			if acceptErr == nil {
				unix.CloseOnExec(fd)
			}
		})
		syscall.ForkLock.RUnlock()
		if err != nil || acceptErr == unix.EAGAIN {
			return
		}
		if acceptErr == unix.EINTR || acceptErr == unix.ECONNABORTED {
			continue
		}
		if acceptErr != nil {
			s.logf("connections not accepted during the shutdown: %v", acceptErr)
			return
		}
		if conn, err := socket.NetConnFromFD(uintptr(fd)); err == nil {
			s.startConn(conn)
		}
	}
}
