package proxy

// uploadBuffer is small until a body proves to be long, and there is memory for a large one.
type uploadBuffer struct {
	memory Memory // if it is nil, the buffer is always large
	small  *[readBufferSize]byte
	large  *[copyBufferSize]byte
}

// forLength returns the buffer for the next part of a body that has at least this length.
func (b *uploadBuffer) forLength(length int64) []byte {
	if b.large == nil && (b.memory == nil || length > readBufferSize && b.memory.ChangeBuffers(copyBufferSize)) {
		b.large = copyBuffers.Get().(*[copyBufferSize]byte)
	}
	if b.large != nil {
		return b.large[:]
	}
	if b.small == nil {
		b.small = readBuffers.Get().(*[readBufferSize]byte)
	}
	return b.small[:]
}

func (b *uploadBuffer) free() {
	if b.small != nil {
		readBuffers.Put(b.small)
	}
	if b.large != nil {
		copyBuffers.Put(b.large)
		if b.memory != nil {
			b.memory.ChangeBuffers(-copyBufferSize)
		}
	}
}
