// Package tail keeps the end of a stream, and optionally its beginning.
package tail

import (
	"bytes"
	"sync"
)

// Buffer is an io.Writer that keeps the last Size bytes, and the first HeadSize. It is safe for concurrent use.
type Buffer struct {
	Size, HeadSize int

	mu         sync.Mutex
	head, data []byte
	written    int64
}

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.written += int64(len(p))
	b.head = append(b.head, p[:min(len(p), b.HeadSize-len(b.head))]...)
	last := p[max(0, len(p)-b.Size):]
	if len(b.data)+len(last) > 2*b.Size { // so that small writes rarely move the data
		b.data = append(b.data[:0], b.data[len(b.data)+len(last)-b.Size:]...)
	}
	b.data = append(b.data, last...)
	return len(p), nil
}

// Head returns a copy of the beginning, or nil as long as Bytes returns the whole stream.
func (b *Buffer) Head() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.written <= int64(b.Size) {
		return nil
	}
	return bytes.Clone(b.head)
}

// Bytes returns a copy of the end.
func (b *Buffer) Bytes() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.data[max(0, len(b.data)-b.Size):])
}
