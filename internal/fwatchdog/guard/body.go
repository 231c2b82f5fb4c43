package guard

import (
	"io"
	"net/http"
	"sync/atomic"
)

// A Body counts the bytes of a request while they are passed to the handler.
type Body struct {
	io.ReadCloser
	length                 int64
	read                   atomic.Int64
	awaitsClient, complete atomic.Bool
}

// WatchBody replaces the body of r with a Body if it is long, or may be. Otherwise it returns nil.
func WatchBody(r *http.Request) *Body {
	if r.ContentLength >= 0 && r.ContentLength < minLargeBodySize || r.Body == nil || r.Body == http.NoBody {
		return nil
	}
	b := &Body{ReadCloser: r.Body, length: r.ContentLength}
	r.Body = b
	return b
}

// Read implements io.Reader.
func (b *Body) Read(p []byte) (int, error) {
	b.awaitsClient.Store(true)
	n, err := b.ReadCloser.Read(p)
	b.awaitsClient.Store(false)
	if b.read.Add(int64(n)) == b.length || err == io.EOF {
		b.complete.Store(true)
	}
	return n, err
}
