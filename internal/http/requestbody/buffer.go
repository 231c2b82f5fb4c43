package requestbody

import (
	"bytes"
	"io"
	"io/fs"
	"slices"
	"sync"
)

const (
	// maxHeapBodySize is how much of a body is kept on the heap, without a check of the free memory.
	maxHeapBodySize = 64 << 10
	// maxBlockSize is the largest step in which a Buffer grows and shrinks.
	maxBlockSize = 1 << 20
)

var copyBuffers = sync.Pool{New: func() any { return new([maxHeapBodySize]byte) }}

// Buffer holds a body, which is first written and then read once. A long body is kept in blocks outside the heap,
// so that it takes no more memory than its length, and returns it to the system while it is read.
//
// A Buffer must be closed. Only Read and Close may be called concurrently.
type Buffer struct {
	memory   *Allocator
	expected int64 // length of the body, if that is positive
	size     int64 // bytes written

	mu     sync.Mutex
	head   []byte   // the beginning
	blocks [][]byte // the rest
	offset int      // bytes of blocks[0] that were read
	closed bool
}

// NewBuffer returns an empty Buffer, which first uses the capacity of space. That may be nil.
func (m *Allocator) NewBuffer(space []byte) *Buffer { return &Buffer{memory: m, head: space[:0]} }

// DetachInitialSpace ends the use of the space that NewBuffer was given.
func (b *Buffer) DetachInitialSpace() { b.head = bytes.Clone(b.head) }

// Size returns the number of bytes that were written.
func (b *Buffer) Size() int64 { return b.size }

// HeapContent returns the content if all of it is on the heap. It stays valid after Close.
func (b *Buffer) HeapContent() (content []byte, ok bool) { return b.head, len(b.blocks) == 0 }

// Fill appends the bytes of one call of read. The error is that of read, or a *MemoryError, which empties b.
func (b *Buffer) Fill(read func([]byte) (int, error)) (int, error) {
	if last := *b.lastBlock(); len(last) == cap(last) {
		if err := b.grow(); err != nil {
			return 0, err
		}
	}
	last := b.lastBlock()
	n, err := read((*last)[len(*last):cap(*last)])
	n = max(n, 0)
	*last = (*last)[:len(*last)+n]
	b.size += int64(n)
	return n, err
}

func (b *Buffer) lastBlock() *[]byte {
	if len(b.blocks) == 0 {
		return &b.head
	}
	return &b.blocks[len(b.blocks)-1]
}

func (b *Buffer) grow() error {
	more := min(max(b.size, 512), maxBlockSize)
	if b.expected > b.size {
		more = min(max(more, maxHeapBodySize), b.expected-b.size)
	}
	if len(b.blocks) > 0 {
		evictFromRSS(*b.lastBlock())
	} else if max(b.size+1, b.expected) <= maxHeapBodySize {
		b.head = slices.Grow(b.head, int(min(more, maxHeapBodySize-b.size)))
		return nil
	}
	var err *MemoryError
	b.blocks, err = b.memory.appendBlock(b.blocks, int(more))
	if err != nil {
		err.Size = max(b.size, b.expected)
		b.head, b.size = nil, 0
		return err
	}
	return nil
}

// Peek returns a reader that leaves the content in b. Use it only before Read, WriteTo and Close.
func (b *Buffer) Peek() io.Reader {
	parts := []io.Reader{bytes.NewReader(b.head)}
	for _, block := range b.blocks {
		parts = append(parts, bytes.NewReader(block))
	}
	return io.MultiReader(parts...)
}

// Read implements io.Reader.
func (b *Buffer) Read(p []byte) (n int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed:
		return 0, fs.ErrClosed
	case len(b.head) > 0:
		n = copy(p, b.head)
		b.head = b.head[n:]
	case len(b.blocks) > 0:
		n = copy(p, b.blocks[0][b.offset:])
		b.offset += n
		if b.offset == len(b.blocks[0]) {
			b.memory.free(b.blocks[:1])
			b.blocks, b.offset = b.blocks[1:], 0
		}
	}
	if len(b.head) == 0 && len(b.blocks) == 0 {
		err = io.EOF
	}
	return n, err
}

// WriteTo implements io.WriterTo. w never gets the blocks themselves: the HTTP/2 server may still read the
// argument of a Write that has failed.
func (b *Buffer) WriteTo(w io.Writer) (int64, error) {
	if content, ok := b.HeapContent(); ok {
		n, err := w.Write(content)
		b.head = content[n:]
		return int64(n), err
	}
	buf := copyBuffers.Get().(*[maxHeapBodySize]byte)
	n, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{b}, buf[:])
	if err == nil {
		copyBuffers.Put(buf)
	}
	return n, err
}

// Close frees the memory. It may be called more than once.
func (b *Buffer) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.blocks) > 0 {
		b.memory.free(b.blocks)
	}
	b.head, b.blocks, b.closed = nil, nil, true
	return nil
}
