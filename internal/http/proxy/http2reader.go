package proxy

import "io"

// http2BodyReader reads an HTTP/2 response into a small buffer, and into a large one after it has filled that.
type http2BodyReader struct {
	body   io.Reader
	memory Memory // may be nil
	small  []byte
	large  *[copyBufferSize]byte
	// isLong is true if any read has filled its buffer, and isDrained if the last one has not.
	isLong, isDrained bool
}

// next returns the next part, which is valid until the next call.
func (r *http2BodyReader) next() ([]byte, error) {
	if r.isLong && r.isDrained && r.memory != nil {
		// A stream may be idle for days. With net/http, an empty read waits for data.
		r.returnLargeBuffer()
		if _, err := r.body.Read(nil); err != nil {
			return nil, err
		}
	}
	if r.isLong && r.large == nil && (r.memory == nil || r.memory.ChangeBuffers(copyBufferSize)) {
		r.large = copyBuffers.Get().(*[copyBufferSize]byte)
	}
	buf := r.small
	if r.large != nil {
		buf = r.large[:]
	}
	n, err := r.body.Read(buf)
	r.isDrained = n < len(buf)
	r.isLong = r.isLong || !r.isDrained
	return buf[:n], err
}

func (r *http2BodyReader) returnLargeBuffer() {
	if r.large == nil {
		return
	}
	copyBuffers.Put(r.large)
	r.large = nil
	if r.memory != nil {
		r.memory.ChangeBuffers(-copyBufferSize)
	}
}
