package call

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/fork"
	"github.com/weir-run/weir/internal/http/stream"
)

// ErrProgramIsServer is for fork.Handler.Refuse.
var ErrProgramIsServer = errors.New("the program is an HTTP server")

// ForkRunner returns the Runner of ModeFork and ModeClassic.
func ForkRunner(h *fork.Handler) Runner {
	return func(c *Call) error {
		err := h.Serve(c, c.Request, c.processDeadline(c.deadlines()))
		if exit, ok := errors.AsType[*fork.ExitError](err); ok && exit.LongOutput != nil {
			c.writeLargeErrorOutput(exit)
			return nil
		}
		if errors.Is(err, ErrProgramIsServer) && c.clock != nil && c.ResponseStarted() && c.Ticket.AsyncTime == 0 {
			// The server's first lines have been sent with the status 200. The explanation follows them, and the
			// response ends normally, because clients and proxies drop the end of an aborted one.
			c.Reason = err.Error()
			_ = http.NewResponseController(c).SetWriteDeadline(time.Now().Add(TimeoutResponseGrace))
			_, err = fmt.Fprintf(c, "\n%v\n", err)
		}
		return err
	}
}

// processDeadline returns when the process is stopped. For an event stream, it also extends the time for writes.
func (c *Call) processDeadline(exec, write time.Time) time.Time {
	if stream.IsEventStream(c.chain.ContentType) {
		_ = http.NewResponseController(c).SetWriteDeadline(exec)
		return exec
	}
	return wait.Earlier(exec, write)
}

// SetPaused implements fork.Response.
func (c *Call) SetPaused(paused bool) (deadline time.Time) {
	if c.clock == nil { // a readiness check has its deadline in its context
		return time.Time{}
	}
	if paused {
		return c.clock.pause()
	}
	exec, write, d := c.clock.resume()
	c.chain.Admission.AddWait(&c.Ticket, admission.CausePause, d)
	return c.processDeadline(exec, write)
}

// SilenceExceeded implements fork.Response.
func (c *Call) SilenceExceeded() <-chan struct{} {
	clock := c.clock
	clock.mu.Lock()
	defer clock.mu.Unlock()
	if clock.silenced == nil {
		clock.silenced = make(chan struct{})
		if clock.silence != nil {
			close(clock.silenced)
		}
	}
	return clock.silenced
}

// writeLargeErrorOutput sends the response that fail sends for exit, without a copy of the output.
func (c *Call) writeLargeErrorOutput(exit *fork.ExitError) {
	defer exit.LongOutput.Close()
	c.fromHandler, c.Reason = false, exit.Text
	h := c.Header()
	h["Content-Type"], h[contract.HeaderInternalResponse] = textPlain, internalWatchdogHeader
	h.Set("Content-Length", strconv.FormatInt(int64(len(exit.Text))+1+exit.LongOutput.Size(), 10))
	c.setDurationHeader()
	c.WriteHeader(http.StatusInternalServerError)
	_, _ = fmt.Fprintln(c, exit.Text)
	_, _ = exit.LongOutput.WriteTo(c)
}
