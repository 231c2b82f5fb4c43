package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// eventLoopConn is a socket that waits in a loop instead of Go's poller. The loop gets it only when an operation has
// to wait, which a connection for a single request often does not. One goroutine may read and another one write
// at the same time.
type eventLoopConn struct {
	// task uses the stream, but may share it with other goroutines. reader is the same while only that task reads.
	// Either may be nil.
	task, reader *Task

	mu        sync.Mutex // is held while fd is used, and guards the rest
	fd        uintptr
	loop      *eventLoop
	watched   uint32 // the events that the loop reports
	closed    bool
	irregular bool // the loop has reported an end, an error or urgent data
	in, out   ioDirection
	changed   sync.Cond // for goroutines that wait for a side

	peer     net.Addr
	accepted bool // counts as a client of its loop, which never changes
}

func newEventLoopConn(fd uintptr, l *eventLoop, peer net.Addr) *eventLoopConn {
	s := &eventLoopConn{fd: fd, loop: l, peer: peer}
	s.in, s.out, s.changed.L = ioDirection{stream: s, events: readEvents}, ioDirection{stream: s, events: writeEvents}, &s.mu
	return s
}

// dupDescriptor returns another descriptor of a socket, which no poller has.
func dupDescriptor(raw syscall.RawConn) (uintptr, error) {
	fd, err := -1, error(nil)
	if closed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); closed != nil {
		return 0, closed
	}
	return uintptr(fd), os.NewSyscallError("fcntl", err)
}

// moveToEventLoop takes the connection from Go's poller. That fails if no file descriptor is left.
func (s *Conn) moveToEventLoop(l *eventLoop) (moved bool) {
	fd, err := dupDescriptor(s.Raw)
	if err != nil {
		return false
	}
	s.stream = newEventLoopConn(fd, l, s.RemoteAddr())
	_ = s.Close()
	s.Conn, s.Raw = s.stream, (*eventLoopRawConn)(s.stream)
	return true
}

// Detach returns the connection for others to use, and as one of package net unless it was reset or no file
// descriptor is left. Call SetDeadline before, to remove the deadlines. s must not be used afterwards, and the
// caller may block.
func (s *Conn) Detach() net.Conn {
	st := s.stream
	if st == nil {
		return s.Conn
	}
	st.task.MarkBlocking()
	st.reader = nil
	fd, err := dupDescriptor(s.Raw)
	if err != nil {
		return st
	}
	standard, err := NetConnFromFD(fd)
	if err != nil {
		return st
	}
	st.moveTo(st.loop) // the copy would keep it in the poller
	_ = st.Close()
	return standard
}

// moveTo takes s out of its loop. l gets it when it next waits.
func (s *eventLoopConn) moveTo(l *eventLoop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watched != 0 && !s.closed {
		_ = s.loop.changeWatchedEvents(s, s.watched, 0)
		s.loop.removeStream(s)
	}
	s.loop, s.watched = l, 0
}

// notify is called by a loop with events of epoll. They may be those of an earlier user of the descriptor.
func (s *eventLoopConn) notify(events uint32, from *eventLoop) {
	s.mu.Lock()
	if events&^(unix.EPOLLIN|unix.EPOLLOUT) != 0 {
		s.irregular = true
	}
	if events&^writeEvents != 0 {
		s.in.ready = true
		s.in.wake(from)
	}
	if events&^readEvents != 0 {
		s.out.ready = true
		s.out.wake(from)
	}
	s.mu.Unlock()
}

func (s *eventLoopConn) read(f func(fd uintptr) bool) error  { return s.in.retryUntilDone(f, s.reader) }
func (s *eventLoopConn) write(f func(fd uintptr) bool) error { return s.out.retryUntilDone(f, nil) }

// recordRead is called during a read. s may be nil.
func (s *eventLoopConn) recordRead(short bool) {
	if s != nil {
		s.in.drained = short
	}
}

// hasNothingToRead is called during a read. It reports whether the loop has just found nothing to read, in the poll that has
// started the reader's request. s may be nil.
func (s *eventLoopConn) hasNothingToRead() bool {
	return s != nil && s.reader != nil && s.in.unchanged && s.watched&readEvents != 0 && !s.irregular &&
		s.loop.running.Load() == s.reader && !s.reader.polled.IsZero() && time.Since(s.reader.polled) < s.loop.recent
}

// Close implements net.Conn.
func (s *eventLoopConn) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return net.ErrClosed
	}
	s.closed = true
	if s.accepted {
		s.loop.clients.Add(-1)
	}
	if s.watched != 0 {
		s.loop.removeStream(s)
	}
	_, _, _ = syscall.RawSyscall(unix.SYS_CLOSE, s.fd, 0, 0) // does not block: SO_LINGER has no time
	for _, d := range [...]*ioDirection{&s.in, &s.out} {
		d.stopTimer()
		d.wake(nil)
	}
	return nil
}

// Read implements net.Conn.
func (s *eventLoopConn) Read(b []byte) (n int, err error) {
	if len(b) == 0 {
		return 0, nil
	}
	switch failed := s.in.retryUntilDone(func(fd uintptr) bool { n, err = read(fd, b); return err != syscall.EAGAIN }, nil); {
	case failed != nil:
		return 0, failed
	case err != nil:
		return 0, os.NewSyscallError("read", err)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn.
func (s *eventLoopConn) Write(b []byte) (total int, err error) {
	for total < len(b) {
		var n int
		if failed := s.out.retryUntilDone(func(fd uintptr) bool { n, err = write(fd, b[total:]); return err != syscall.EAGAIN }, nil); failed != nil {
			return total, failed
		}
		if err != nil {
			return total, os.NewSyscallError("write", err)
		}
		total += n
	}
	return total, nil
}

// SetReadDeadline implements net.Conn.
func (s *eventLoopConn) SetReadDeadline(t time.Time) error { return s.in.setDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (s *eventLoopConn) SetWriteDeadline(t time.Time) error { return s.out.setDeadline(t) }

// SetDeadline implements net.Conn.
func (s *eventLoopConn) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

// RemoteAddr implements net.Conn.
func (s *eventLoopConn) RemoteAddr() net.Addr { return s.peer }

// LocalAddr implements net.Conn, for TCP.
func (s *eventLoopConn) LocalAddr() net.Addr {
	local := &net.TCPAddr{}
	_ = (*eventLoopRawConn)(s).Control(func(fd uintptr) {
		switch address, _ := unix.Getsockname(int(fd)); address := address.(type) {
		case *unix.SockaddrInet4:
			local.IP, local.Port = address.Addr[:], address.Port
		case *unix.SockaddrInet6:
			local.IP, local.Port = address.Addr[:], address.Port
		}
	})
	return local
}

// CloseWrite is like that of net.TCPConn.
func (s *eventLoopConn) CloseWrite() error { return (*eventLoopRawConn)(s).Control(closeWrite) }

// SetLinger is like that of net.TCPConn for 0 seconds, with which Close resets the connection, and for -1.
func (s *eventLoopConn) SetLinger(seconds int) error {
	return (*eventLoopRawConn)(s).Control(func(fd uintptr) {
		_ = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: int32(seconds + 1)})
	})
}

// SyscallConn implements syscall.Conn.
func (s *eventLoopConn) SyscallConn() (syscall.RawConn, error) { return (*eventLoopRawConn)(s), nil }

// eventLoopRawConn implements syscall.RawConn. The functions must neither block nor use the stream.
type eventLoopRawConn eventLoopConn

func (r *eventLoopRawConn) Control(f func(fd uintptr)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return net.ErrClosed
	}
	f(r.fd)
	return nil
}

func (r *eventLoopRawConn) Read(f func(fd uintptr) bool) error  { return (*eventLoopConn)(r).read(f) }
func (r *eventLoopRawConn) Write(f func(fd uintptr) bool) error { return (*eventLoopConn)(r).write(f) }
