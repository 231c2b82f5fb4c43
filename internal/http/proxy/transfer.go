package proxy

import "errors"

// MaxTransferBufferSize is the most memory that the kernel's buffers for a long body take; see socket.LimitBuffers.
const MaxTransferBufferSize = 640 << 10

// Memory is asked before a request or tunnel takes more memory. A negative delta gives some back. Two goroutines may call it at once.
type Memory interface {
	// ChangeBuffers is for a larger buffer. Without it, the data is copied in smaller pieces.
	ChangeBuffers(delta int64) (ok bool)
	// ChangeSockets is for the kernel's buffers while one side of a tunnel does not read. Without them, the tunnel is closed.
	ChangeSockets(delta int64) (ok bool)
	// AfterNearlyFull calls f in its own goroutine as soon as little memory is really free, whatever is reserved.
	AfterNearlyFull(f func()) (stop func() bool)
}

// transferHookError is an error of Request.OnTransfer.
type transferHookError struct{ error }

func (e transferHookError) Unwrap() error { return e.error }

func isTransferHookError(err error) bool {
	_, ok := errors.AsType[transferHookError](err)
	return ok
}

// reserveTransferBuffer calls OnTransfer for a body of that length, unless it is short.
func (req *Request) reserveTransferBuffer(length int64) error {
	if req.OnTransfer == nil || length <= maxInlineBody {
		return nil
	}
	if err := req.OnTransfer(min(length, MaxTransferBufferSize)); err != nil {
		return transferHookError{err}
	}
	return nil
}

// reserveResponseTransfer is reserve for the response whose head has arrived.
func (x *exchange) reserveResponseTransfer(length int64) error {
	if x.head.hasNoBody(x.r.Method) {
		return nil
	}
	return x.request.reserveTransferBuffer(length)
}
