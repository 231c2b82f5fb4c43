package guard

import (
	"io"
	"net/http"
	"sync/atomic"
)

// A CountingBody counts the bytes of a request while they are passed to the handler.
type CountingBody struct {
	io.ReadCloser
	length                 int64
	read                   atomic.Int64
	awaitsClient, complete atomic.Bool
}

// WrapLargeBody replaces the body of r with a CountingBody if it is large or has an unknown length. Otherwise it returns
// nil.
func WrapLargeBody(r *http.Request) *CountingBody {
	if r.ContentLength >= 0 && r.ContentLength < minLargeBodySize || r.Body == nil || r.Body == http.NoBody {
		return nil
	}
	b := &CountingBody{ReadCloser: r.Body, length: r.ContentLength}
	r.Body = b
	return b
}

// Read implements io.Reader.
func (b *CountingBody) Read(p []byte) (int, error) {
	b.awaitsClient.Store(true)
	n, err := b.ReadCloser.Read(p)
	b.awaitsClient.Store(false)
	if b.read.Add(int64(n)) == b.length || err == io.EOF {
		b.complete.Store(true)
	}
	return n, err
}
