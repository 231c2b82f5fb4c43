package proxy

import (
	"io"
	"sync"
)

// readBufferSize and largeBufferSize are the sizes of the buffers for short and long responses.
const readBufferSize, largeBufferSize = 8 << 10, 128 << 10

var (
	readBuffers  = sync.Pool{New: func() any { return new([readBufferSize]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBufferSize]byte) }}
)

// reader buffers data from the upstream.
type reader struct {
	src   *conn
	buf   []byte // nil until the response begins
	r, w  int    // buf[r:w] is unread
	total int    // number of bytes read in this exchange
	heads int    // number of those bytes that belong to heads
	// small and large come from their pools, or are nil.
	small *[readBufferSize]byte
	large *[largeBufferSize]byte
	full  bool // the last read filled the buffer
}

func (b *reader) buffered() []byte { return b.buf[b.r:b.w] }
func (b *reader) skip(n int)       { b.r += n }

// LendBuffer implements socket.BufferLender.
func (b *reader) LendBuffer() []byte {
	b.small = readBuffers.Get().(*[readBufferSize]byte)
	b.buf = b.small[:]
	return b.buf
}

// ReturnBuffer implements socket.BufferLender.
func (b *reader) ReturnBuffer() {
	readBuffers.Put(b.small)
	b.small, b.buf = nil, nil
}

// fill reads once.
func (b *reader) fill() (err error) {
	var n int
	if b.buf == nil {
		n, err = b.src.ReadWithLazyBuffer(b)
	} else {
		b.compactOrGrow()
		n, err = b.src.Read(b.buf[b.w:])
	}
	b.w += n
	b.total += n
	b.full = n > 0 && b.w == len(b.buf)
	if n > 0 {
		return nil
	}
	if err == nil {
		err = io.ErrNoProgress
	}
	return err
}

func (b *reader) compactOrGrow() {
	switch {
	case b.r == b.w:
		b.r, b.w = 0, 0
	case b.w == len(b.buf) && b.r > 0:
		b.w = copy(b.buf, b.buf[b.r:b.w])
		b.r = 0
	}
	if b.w == len(b.buf) {
		grown := make([]byte, 2*len(b.buf))
		b.w = copy(grown, b.buf)
		b.buf = grown
	}
}

// useLargeBuffer replaces the small buffer by a large one if a body has filled it. m may be nil.
func (b *reader) useLargeBuffer(m Memory) {
	if b.large != nil || !b.full || b.w-b.r > readBufferSize {
		return
	}
	if m == nil || m.ChangeBuffers(largeBufferSize) {
		b.large = largeBuffers.Get().(*[largeBufferSize]byte)
		b.buf, b.r, b.w = b.large[:], 0, copy(b.large[:], b.buffered())
	}
}

// returnLargeBuffer undoes useLargeBuffer if all was read, because a stream may be idle for days.
func (b *reader) returnLargeBuffer(m Memory) {
	if m != nil && b.large != nil && b.small != nil && b.r == b.w {
		largeBuffers.Put(b.large)
		b.large, b.buf, b.r, b.w, b.full = nil, b.small[:], 0, 0, false
		m.ChangeBuffers(-largeBufferSize)
	}
}

// reset drops the content and the buffers.
func (b *reader) reset() {
	if b.large != nil {
		largeBuffers.Put(b.large)
	}
	if b.small != nil {
		b.ReturnBuffer()
	}
	*b = reader{}
}
