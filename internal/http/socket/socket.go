// Package socket reads and writes non-blocking sockets with fewer system calls than package net. On Linux,
// event loops run the goroutines of a server's connections; see Task.
package socket

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// BufferSize is the size of a Buffer.
const BufferSize = 4 << 10

// Buffer is memory for what was received.
type Buffer [BufferSize]byte

var buffers = sync.Pool{New: func() any { return new(Buffer) }}

// NewBuffer returns a Buffer with any content. Call Free when it is no longer used.
func NewBuffer() *Buffer { return buffers.Get().(*Buffer) }

// Free lets others use the Buffer.
func (b *Buffer) Free() { buffers.Put(b) }

var (
	// ErrWouldBlock is returned instead of waiting.
	ErrWouldBlock = errors.New("the socket is not ready")
	// ErrStale means that the peer has closed an idle connection or has sent unexpected data.
	ErrStale = errors.New("the idle connection is closed")
)

// Conn is a connection. One goroutine may read and another one write at the same time.
type Conn struct {
	net.Conn
	Raw    syscall.RawConn
	stream *eventLoopConn // the same as Conn, or nil
	// IsReadable reports whether a read would return immediately. Tests may replace it.
	IsReadable func(fd uintptr) bool

	// AckBeforeWait makes a read that finds no data acknowledge what was received before. A peer that
	// uses Nagle's algorithm sends nothing more until then, and the kernel would wait for 40 ms.
	AckBeforeWait bool

	// The arguments and results of onRead and onWrite, which are fields so that a call does
	// not allocate.
	in       []byte
	lender   BufferLender       // has the memory if in is nil
	received pooledBufferLender // the lender of ReadIntoPooledBuffer
	read     int
	readErr  error
	readWait bool
	onRead   func(fd uintptr) bool

	// request is written by the next Read, and requestSent is how much of it was written.
	request     []byte
	requestSent int

	out      [3][]byte
	next     WriteHint
	written  int
	writeErr error
	onWrite  func(fd uintptr) bool
}

// New returns a Conn for a connection that has a file descriptor, such as *net.TCPConn. It limits what waits
// to be sent.
func New(c net.Conn) (*Conn, error) {
	sc, ok := c.(syscall.Conn)
	if !ok {
		return nil, fmt.Errorf("connection of type %T has no file descriptor", c)
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil, err
	}
	s := &Conn{Conn: c, Raw: raw, IsReadable: readable}
	s.stream, _ = c.(*eventLoopConn)
	if s.stream == nil {
		_ = raw.Control(limitUnsentBytes)
	}
	s.onRead, s.onWrite = s.tryRead, s.tryWrite
	return s, nil
}

// tryRead returns false if it has to be called again when the socket is readable. Go remembers
// all changes of the socket since before the first call.
func (s *Conn) tryRead(fd uintptr) (done bool) {
	if len(s.request) > 0 {
		if s.requestSent == 0 && !s.stream.hasNothingToRead() && s.IsReadable(fd) {
			s.readErr = ErrStale
			return true
		}
		n, err := write(fd, s.request[s.requestSent:])
		if n > 0 {
			s.requestSent += n
		}
		if s.requestSent < len(s.request) && (err == nil || err == syscall.EAGAIN) {
			s.readErr = errPartialWrite
			return true
		}
		// After an error, there may still be a response.
		s.request = nil
		if err == nil && s.readWait {
			return false // it is too early for the response
		}
	}
	p := s.in
	if p == nil {
		p = s.lender.LendBuffer()
	}
	s.read, s.readErr = read(fd, p)
	if s.readErr != syscall.EAGAIN {
		s.stream.recordRead(s.read > 0 && s.read < len(p))
		return true
	}
	if s.AckBeforeWait {
		quickAck(fd)
	}
	if s.in == nil {
		s.lender.ReturnBuffer()
	}
	return !s.readWait
}

var errPartialWrite = errors.New("the request was written partially")

// WriteBeforeNextRead lets the next Read write p before it waits for the response, which saves a system call.
// Read returns ErrStale, and does not write anything, if the connection has data to read already.
// p must not change until RequestBytesWritten returns all of its length.
func (s *Conn) WriteBeforeNextRead(p []byte) { s.request, s.requestSent = p, 0 }

// RequestBytesWritten returns how many bytes of the last WriteBeforeNextRead were written.
func (s *Conn) RequestBytesWritten() int { return s.requestSent }

// Read implements io.Reader. It waits until the read deadline.
func (s *Conn) Read(p []byte) (int, error) { return s.readInto(p, true) }

// TryRead is like Read, but returns ErrWouldBlock if the socket has no data.
func (s *Conn) TryRead(p []byte) (int, error) { return s.readInto(p, false) }

func (s *Conn) readInto(p []byte, wait bool) (int, error) {
	for {
		s.in, s.readWait = p, wait
		var err error
		if s.stream != nil { // saves a return, which the processor mispredicts after a system call
			err = s.stream.read(s.onRead)
		} else {
			err = s.Raw.Read(s.onRead)
		}
		s.in = nil
		if err != nil || s.readErr != errPartialWrite {
			return s.lastReadResult(err)
		}
		n, err := s.Conn.Write(s.request[s.requestSent:])
		s.requestSent += n
		s.request = nil
		if err != nil {
			return 0, err
		}
	}
}

// BufferLender has memory for a read. ReturnBuffer is called if there was nothing to read.
type BufferLender interface {
	LendBuffer() []byte
	ReturnBuffer()
}

// ReadWithLazyBuffer is like Read, but has no memory while it waits. Under load, the memory that it then gets is
// also still in the processor's cache.
func (s *Conn) ReadWithLazyBuffer(from BufferLender) (int, error) {
	s.lender = from
	n, err := s.readInto(nil, true)
	s.lender = nil
	return n, err
}

// pooledBufferLender lends a Buffer.
type pooledBufferLender struct{ buffer *Buffer }

func (b *pooledBufferLender) LendBuffer() []byte {
	b.buffer = NewBuffer()
	return b.buffer[:]
}

func (b *pooledBufferLender) ReturnBuffer() {
	b.buffer.Free()
	b.buffer = nil
}

// ReadIntoPooledBuffer is like Read or, if wait is false, like TryRead, but takes a Buffer only when there
// is data.
func (s *Conn) ReadIntoPooledBuffer(wait bool) (_ *Buffer, length int, _ error) {
	s.lender = &s.received
	n, err := s.readInto(nil, wait)
	if err != nil && s.received.buffer != nil {
		s.received.ReturnBuffer()
	}
	b := s.received.buffer
	s.received.buffer = nil
	return b, n, err
}

func (s *Conn) lastReadResult(err error) (int, error) {
	switch {
	case err != nil: // the deadline has passed, or the connection is closed
		return 0, err
	case s.readErr == syscall.EAGAIN:
		return 0, ErrWouldBlock
	case s.readErr == ErrStale:
		return 0, ErrStale
	case s.readErr != nil:
		return 0, os.NewSyscallError("read", s.readErr)
	case s.read == 0:
		return 0, io.EOF
	}
	return s.read, nil
}

func (s *Conn) tryWrite(fd uintptr) (done bool) {
	if len(s.out[1]) == 0 && s.next == HintUnknown {
		s.written, s.writeErr = write(fd, s.out[0])
		return true
	}
	s.written, s.writeErr = writeAll(fd, &s.out, s.next != HintUnknown)
	if s.next == HintLastWrite && s.written == len(s.out[0])+len(s.out[1])+len(s.out[2]) {
		closeWrite(fd)
	}
	return true
}

// Write implements io.Writer. It waits until the write deadline.
func (s *Conn) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	n, err := s.TryWrite(p)
	if err != nil || n == len(p) {
		return n, err
	}
	m, err := s.Conn.Write(p[n:])
	return n + m, err
}

// TryWrite writes what the socket accepts without waiting.
func (s *Conn) TryWrite(p []byte) (int, error) { return s.TryWriteAll([][]byte{p}, HintUnknown) }

// WriteHint is what follows a write. The kernel may hold back the last packet, to send both together.
type WriteHint uint8

// The values of WriteHint.
const (
	HintUnknown    WriteHint = iota
	HintMoreWrites           // another write, at once
	HintLastWrite            // nothing: if the write is complete, it closes this side of the connection
)

// TryWriteAll is TryWrite for one to three pieces that are not empty.
func (s *Conn) TryWriteAll(pieces [][]byte, next WriteHint) (int, error) {
	copy(s.out[:len(pieces)], pieces)
	s.next = next
	var err error
	if s.stream != nil {
		err = s.stream.write(s.onWrite)
	} else {
		err = s.Raw.Write(s.onWrite)
	}
	clear(s.out[:])
	switch {
	case err != nil:
		return 0, err
	case s.writeErr == syscall.EAGAIN:
		return 0, nil
	case s.writeErr != nil:
		return 0, os.NewSyscallError("write", s.writeErr)
	}
	return s.written, nil
}

// Readable reports whether a read would return immediately, with data, io.EOF or an error. The
// error is left for the read: otherwise the next read would return io.EOF, and a response that was
// interrupted could look complete.
func (s *Conn) Readable() bool {
	ready := false
	err := s.Raw.Control(func(fd uintptr) { ready = s.IsReadable(fd) })
	return ready || err != nil
}

// QuickAck makes the kernel acknowledge immediately what it has received.
func (s *Conn) QuickAck() { _ = s.Raw.Control(quickAck) }

// DisconnectWatcher is notified by Conn.WatchDisconnect. The call must not block.
type DisconnectWatcher interface{ Disconnected() }

// NetConnFromFD returns a connection of package net for a socket, and closes fd. It fails if the peer has reset the
// connection: then the kernel no longer tells its address, and servers cannot do without one.
func NetConnFromFD(fd uintptr) (net.Conn, error) {
	file := os.NewFile(fd, "connection")
	defer file.Close()
	conn, err := net.FileConn(file)
	if err == nil && conn.RemoteAddr() == nil {
		_ = conn.Close()
		return nil, syscall.ENOTCONN
	}
	return conn, err
}
