package call

import (
	"bufio"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// InProcessRunner returns the Runner for a handler of this program. The context of its request expires at a time limit, and the
// client then gets a timeout response immediately. If the handler continues, its output is discarded, and the request
// keeps its slot until the handler returns.
func InProcessRunner(h http.Handler) Runner {
	return func(c *Call) error {
		r := c.Request
		if http1.HasToken(r.Header["Connection"], "Expect") { // from weir, which only waits for the admission
			httpserver.SendContinue(c)
			delete(r.Header, "Expect")
		}
		deadline := wait.Earlier(c.deadlines())
		iw := &inprocWriter{call: c, header: http.Header{}}
		ctx := r.Context()
		if !deadline.IsZero() {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, deadline)
			defer cancel()
			r = r.WithContext(ctx)
		}
		expire := func() {
			if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
				iw.sendTimeoutResponse()
			}
		}
		defer iw.detach()
		defer context.AfterFunc(ctx, expire)()
		h.ServeHTTP(iw, r)
		expire() // the handler may return before AfterFunc has started
		return iw.finish()
	}
}

// StaticFileRunner returns the Runner for an http.FileServer. Only a write deadline can interrupt that handler.
func StaticFileRunner(files http.Handler) Runner {
	return func(c *Call) error {
		_ = http.NewResponseController(c).SetWriteDeadline(wait.Earlier(c.deadlines()))
		files.ServeHTTP(c, c.Request)
		return nil
	}
}

// inprocWriter is the ResponseWriter of an inproc handler. With it, the watchdog can
// respond to a timeout while the handler still runs.
type inprocWriter struct {
	mu       sync.Mutex
	call     *Call
	header   http.Header
	begun    bool // the header was sent
	expired  bool
	detached bool // the connection was hijacked, or the handler has returned
	// abandoned is what expire has added to Chain.Abandoned.
	abandoned int64
}

func (i *inprocWriter) Header() http.Header { return i.header }

func (i *inprocWriter) WriteHeader(status int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.writeHeader(status)
}

func (i *inprocWriter) writeHeader(status int) {
	if i.begun || i.expired || i.detached {
		return
	}
	h := i.call.Header()
	maps.Copy(h, i.header)
	i.begun = status >= 200 || status == http.StatusSwitchingProtocols
	i.call.WriteHeader(status)
}

func (i *inprocWriter) Write(p []byte) (int, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.expired {
		return 0, http.ErrHandlerTimeout
	}
	i.writeHeader(http.StatusOK)
	return i.call.Write(p)
}

// FlushError is for http.ResponseController, Flush for http.Flusher.
func (i *inprocWriter) FlushError() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.expired {
		return http.ErrHandlerTimeout
	}
	i.writeHeader(http.StatusOK)
	return http.NewResponseController(i.call).Flush()
}

func (i *inprocWriter) Flush() { _ = i.FlushError() }

// Unwrap makes http.ResponseController work.
func (i *inprocWriter) Unwrap() http.ResponseWriter { return i.call }

// Hijack implements http.Hijacker. Upgraded connections have no time limit.
func (i *inprocWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.expired {
		return nil, nil, http.ErrHandlerTimeout
	}
	conn, rw, err := http.NewResponseController(i.call).Hijack()
	i.detached = err == nil
	return conn, rw, err
}

// sendTimeoutResponse sends the timeout response. If the handler has already begun its response, the
// connection is aborted when the handler writes or returns.
func (i *inprocWriter) sendTimeoutResponse() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.detached || i.expired {
		return
	}
	i.expired = true
	if i.call.hasInflightSlot() {
		i.abandoned = 1
		i.call.chain.Abandoned.Add(1)
	}
	if i.begun {
		_ = http.NewResponseController(i.call).SetWriteDeadline(time.Unix(1, 0))
		return
	}
	// The server reads no further request until the handler returns.
	i.call.Header()["Connection"] = connectionClose
	status, err := http.StatusGatewayTimeout, context.DeadlineExceeded
	if clock := i.call.clock; clock != nil {
		err = clock.timeoutCause(err)
	}
	if request, ok := errors.AsType[*requestbody.Error](err); ok {
		status = request.Status
	}
	i.call.Header().Set(contract.HeaderTimeoutExceeded, err.Error())
	i.call.fromHandler = false
	RespondAsWatchdog(i.call, status, err.Error()+"\n")
	_ = http.NewResponseController(i.call).Flush()
}

// detach waits for a running call of expire, and makes later calls do nothing. After a
// panic of the handler, the server uses the connection itself.
func (i *inprocWriter) detach() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.detached = true
	i.call.chain.Abandoned.Add(-i.abandoned)
}

// finish completes the response and sets the trailers.
func (i *inprocWriter) finish() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	switch {
	case i.detached:
		return nil
	case i.expired:
		return context.DeadlineExceeded
	}
	i.writeHeader(http.StatusOK)
	h := i.call.Header()
	maps.Copy(h, i.header) // only trailers still have an effect
	return nil
}
