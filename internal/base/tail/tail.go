// Package tail keeps the end of a stream.
package tail

import (
	"bytes"
	"sync"
)

// Buffer is an io.Writer that keeps the last Size bytes. It is safe for concurrent use.
type Buffer struct {
	Size int

	mu   sync.Mutex
	data []byte
}

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	last := p[max(0, len(p)-b.Size):]
	if len(b.data)+len(last) > 2*b.Size { // so that small writes rarely move the data
		b.data = append(b.data[:0], b.data[len(b.data)+len(last)-b.Size:]...)
	}
	b.data = append(b.data, last...)
	return len(p), nil
}

// String returns what is kept.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.data[max(0, len(b.data)-b.Size):])
}

// Bytes returns a copy of what is kept.
func (b *Buffer) Bytes() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.data[max(0, len(b.data)-b.Size):])
}
