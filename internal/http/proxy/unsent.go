package proxy

import (
	"bytes"
	"errors"
	"io"
)

// unsentError is an ErrUnreachable after which the request has its whole body again.
type unsentError struct{ error }

func (e unsentError) Unwrap() error { return e.error }

// IsUnsent reports whether a request for which Serve has returned err can be served again. It needs Proxy.KeepUnsent.
func IsUnsent(err error) bool {
	_, ok := errors.AsType[unsentError](err)
	return ok
}

// rewindBody undoes the reading of the body after ErrUnreachable, and reports whether that was possible. buffers is
// Proxy.BufferBody.
func (req *Request) rewindBody(buffers bool) (rewound bool) {
	switch {
	case req.length == 0:
		return true
	case req.length == int64(len(req.buffered)):
		req.r.Body = io.NopCloser(bytes.NewReader(bytes.Clone(req.buffered)))
		return true
	}
	return !buffers && req.shared == nil // with HTTP/1.1, a long body is read only after connecting
}
