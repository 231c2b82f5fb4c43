package socket

import (
	"net"
	"syscall"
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

// WriteInRead writes what the socket accepts at once, and returns its length. Only the function of ReadEach
// may call it, in its own goroutine: the read keeps the descriptor open, which saves Go's locks and checks.
// It writes nothing if that function does not run inside a read. A later Write reports errors.
func (s *Conn) WriteInRead(p []byte) int {
	a, ok := s.Conn.(*accepted)
	if !ok || !a.lent.Load() {
		return 0
	}
	n, _ := write(a.fd, p)
	return max(0, n)
}
