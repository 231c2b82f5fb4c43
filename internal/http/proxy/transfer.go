package proxy

import (
	"errors"
	"time"
)

const (
	// MaxTransferBufferSize is the most memory that the buffers for a long body take; see socket.LimitBuffers.
	MaxTransferBufferSize = 1 << 20
	// slowWriteThreshold is the duration of a write with HTTP/2 that shows a slow client.
	slowWriteThreshold = 100 * time.Millisecond
)

// transferError is an error of Request.OnTransfer.
type transferError struct{ error }

func (e transferError) Unwrap() error { return e.error }

func isTransferError(err error) bool {
	_, ok := errors.AsType[transferError](err)
	return ok
}

// reserve calls OnTransfer for a body of that length, unless it is short.
func (req *Request) reserve(length int64) error {
	if req.OnTransfer == nil || length <= maxInlineBody {
		return nil
	}
	if err := req.OnTransfer(min(length, MaxTransferBufferSize)); err != nil {
		return transferError{err}
	}
	return nil
}

// reserveResponse is reserve for the response whose head has arrived.
func (x *exchange) reserveResponse(length int64) error {
	if x.head.hasNoBody(x.r.Method) {
		return nil
	}
	return x.request.reserve(length)
}
