package socket

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// accepted is a connection of ListenHTTP. Go's poller gets it only when an operation has to wait, which a
// connection for a single request often does not.
type accepted struct {
	peer peerAddress
	// polled is nil before the poller has the connection.
	polled        atomic.Pointer[polled]
	lent, closing atomic.Bool // ReadEach is calling its function; Close was called

	mu                          sync.Mutex // is held while fd is used without the poller, and guards the rest
	fd                          uintptr
	closed                      bool
	readDeadline, writeDeadline time.Time
}

type polled struct {
	*os.File
	raw syscall.RawConn
}

// try calls f without the poller, if that is still possible, and returns nil if f returns true. Otherwise it
// returns the connection with the poller.
func (a *accepted) try(f func(fd uintptr) bool) (*polled, error) {
	if p := a.polled.Load(); p != nil {
		return p, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	switch p := a.polled.Load(); {
	case p != nil:
		return p, nil
	case a.closed:
		return nil, net.ErrClosed
	case f(a.fd):
		return nil, nil
	}
	p := &polled{File: os.NewFile(a.fd, "connection")}
	p.raw, _ = p.SyscallConn() // fails only for nil
	_, _ = p.SetReadDeadline(a.readDeadline), p.SetWriteDeadline(a.writeDeadline)
	a.polled.Store(p)
	return p, nil
}

func (a *accepted) file() (*polled, error) { return a.try(func(uintptr) bool { return false }) }

// Read implements net.Conn.
func (a *accepted) Read(b []byte) (int, error) {
	p, err := a.file()
	if err != nil {
		return 0, err
	}
	return p.Read(b)
}

// Write implements net.Conn.
func (a *accepted) Write(b []byte) (int, error) {
	p, err := a.file()
	if err != nil {
		return 0, err
	}
	return p.Write(b)
}

// Close implements net.Conn.
func (a *accepted) Close() error {
	p, err := a.try(func(fd uintptr) bool {
		a.closed = true
		_, _, _ = syscall.RawSyscall(unix.SYS_CLOSE, fd, 0, 0) // does not block: SO_LINGER has no time
		return true
	})
	if p == nil {
		return err
	}
	return a.closeFile(p, func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_RDWR) })
}

// closeFile closes p. While ReadEach calls its function, that would wait, and so it happens in the
// background, after a call of instead.
func (a *accepted) closeFile(p *polled, instead func(fd uintptr)) error {
	if a.closing.Swap(true) {
		return net.ErrClosed
	}
	if !a.lent.Load() {
		return p.Close()
	}
	err := p.raw.Control(instead)
	go p.Close()
	return err
}

// SetReadDeadline implements net.Conn.
func (a *accepted) SetReadDeadline(t time.Time) error {
	p, err := a.try(func(uintptr) bool { a.readDeadline = t; return true })
	if p != nil {
		return p.SetReadDeadline(t)
	}
	return err
}

// SetWriteDeadline implements net.Conn.
func (a *accepted) SetWriteDeadline(t time.Time) error {
	p, err := a.try(func(uintptr) bool { a.writeDeadline = t; return true })
	if p != nil {
		return p.SetWriteDeadline(t)
	}
	return err
}

// SetDeadline implements net.Conn.
func (a *accepted) SetDeadline(t time.Time) error {
	return errors.Join(a.SetReadDeadline(t), a.SetWriteDeadline(t))
}

// RemoteAddr implements net.Conn.
func (a *accepted) RemoteAddr() net.Addr { return &a.peer }

// LocalAddr implements net.Conn.
func (a *accepted) LocalAddr() net.Addr {
	local := &net.TCPAddr{}
	_ = (*acceptedRaw)(a).Control(func(fd uintptr) {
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
func (a *accepted) CloseWrite() error { return (*acceptedRaw)(a).Control(closeWrite) }

// SetLinger makes Close reset the connection. It is like that of net.TCPConn for 0 seconds.
func (a *accepted) SetLinger(int) error {
	return (*acceptedRaw)(a).Control(func(fd uintptr) {
		_ = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	})
}

// SyscallConn implements syscall.Conn.
func (a *accepted) SyscallConn() (syscall.RawConn, error) { return (*acceptedRaw)(a), nil }

// acceptedRaw implements syscall.RawConn.
type acceptedRaw accepted

func (r *acceptedRaw) Control(f func(fd uintptr)) error {
	p, err := (*accepted)(r).try(func(fd uintptr) bool { f(fd); return true })
	if p != nil {
		return p.raw.Control(f)
	}
	return err
}

func (r *acceptedRaw) Read(f func(fd uintptr) bool) error {
	p, err := (*accepted)(r).try(func(fd uintptr) bool { return !passed(r.readDeadline) && f(fd) })
	if p != nil {
		return p.raw.Read(f)
	}
	return err
}

func (r *acceptedRaw) Write(f func(fd uintptr) bool) error {
	p, err := (*accepted)(r).try(func(fd uintptr) bool { return !passed(r.writeDeadline) && f(fd) })
	if p != nil {
		return p.raw.Write(f)
	}
	return err
}

func passed(deadline time.Time) bool { return !deadline.IsZero() && time.Until(deadline) <= 0 }

// Detach returns the connection for others to use, without deadlines, and as a *net.TCPConn unless no file
// descriptor is left. s must not be used afterwards.
func (s *Conn) Detach() net.Conn {
	if a, ok := s.Conn.(*accepted); ok {
		if p, err := a.file(); err == nil {
			if standard, err := net.FileConn(p.File); err == nil {
				_ = a.closeFile(p, func(uintptr) {})
				return standard
			}
		}
	}
	return s.Conn
}
