package admission

import (
	"errors"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// What a wait means for the client's connection.

const (
	// maxShortBodySize is the length of a body that always fits into the kernel's buffer.
	maxShortBodySize = 64 << 10
	// maxBufferedBodyBytes is how much of a longer body is received while its request waits.
	maxBufferedBodyBytes = 1 << 20
	// maxTotalBufferedBytes limits the memory for longer bodies. It is enough for eight bodies of
	// 1 MB, in a container that may have only 64 MB.
	maxTotalBufferedBytes = 8 << 20
)

// awaitBody waits for the body of t, or for its first part.
func (c *Controller) awaitBody(t *Ticket, rw http.ResponseWriter) error {
	deadline, timeout := c.cfg.waitDeadline(t, waitState{lacks: CauseSlot}, 0)
	read, control := wait.Deadline(t.Arrival, c.cfg.ReadTimeout), http.NewResponseController(rw)
	_ = control.SetReadDeadline(wait.Earlier(deadline, read))
	err := httpserver.AwaitBody(rw)
	_ = control.SetReadDeadline(read)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded) && !deadline.IsZero() && !time.Now().Before(deadline):
		return waitTimeoutError(CauseSlot, timeout)
	}
	return requestbody.ConvertReadError(t.request, err)
}

// suspendTimeouts suspends the timeouts of the server until resume is called.
func (c *Controller) suspendTimeouts(rw http.ResponseWriter, r *http.Request) (resume func()) {
	control, size := http.NewResponseController(rw), c.bodies.bufferLargeBody(rw, r)
	setTimeouts := func(read, write time.Duration) {
		_ = control.SetReadDeadline(wait.Deadline(time.Now(), read))
		_ = control.SetWriteDeadline(wait.Deadline(time.Now(), write))
	}
	setTimeouts(0, 0)
	return func() {
		c.bodies.bytes.Add(-size)
		setTimeouts(c.cfg.ReadTimeout, c.cfg.WriteTimeout)
	}
}

// bodyBudget counts the bytes of the long bodies of waiting requests.
type bodyBudget struct{ bytes atomic.Int64 }

// bufferLargeBody lets a long body arrive, because a disconnect can be detected only after the body, and returns the bytes that it has
// counted. If there is not enough memory, a disconnect is detected when the request starts.
func (b *bodyBudget) bufferLargeBody(rw http.ResponseWriter, r *http.Request) (size int64) {
	size = min(r.ContentLength, maxBufferedBodyBytes)
	if size < 0 {
		size = maxBufferedBodyBytes
	}
	if size <= maxShortBodySize {
		return 0
	}
	if b.bytes.Add(size) > maxTotalBufferedBytes {
		b.bytes.Add(-size)
		return 0
	}
	httpserver.BufferBody(rw, int(size))
	return size
}
