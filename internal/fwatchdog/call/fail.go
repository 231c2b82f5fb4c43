package call

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/fork"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// fail responds to a request whose admission or runner returned err. If the response has
// already begun, fail aborts the connection, so that the client can see that the
// response is incomplete.
func (c *Call) fail(err error) {
	err = c.explainUpload(err)
	shown := forUser(err)
	status, body := errorResponse(shown, c.chain.Mode == Classic)
	c.Reason = shown.Error()
	c.Ticket.TimedOut = errors.Is(err, context.DeadlineExceeded)
	c.noteFailure(err)
	if l, _ := errors.AsType[Limit](err); errors.Is(err, context.Canceled) || l.Name == contract.HeaderTimeout {
		c.chain.Admission.Abandon(&c.Ticket, c.Begun() && l.Name != contract.HeaderTimeout)
	}
	if errors.Is(err, context.Canceled) {
		c.Reason = "client disconnected"
	}
	if c.Begun() || status == contract.StatusClientClosed {
		c.Status, c.aborted = status, true
		panic(http.ErrAbortHandler)
	}
	if status == http.StatusBadRequest || status == http.StatusRequestTimeout || status == http.StatusRequestEntityTooLarge {
		c.Header()["Connection"] = connectionClose
	}
	c.Header().Del("Trailer")
	if isNoRoom(err) {
		c.reject(status, contract.RejectRoom, body)
		return
	}
	// weir would hold a request that a failed wake-up has rejected, and its client would never learn the reason.
	fromGateway := c.Request.Header[contract.HeaderStartTime] != nil
	if errors.Is(err, handler.ErrWakeFailed) && !fromGateway || errors.Is(err, proxy.ErrUnreachable) {
		c.reject(status, contract.RejectHandler, body)
		return
	}
	if errors.Is(err, handler.ErrInterrupted) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		c.Header().Set(contract.HeaderInterrupted, contract.RejectHandler)
	}
	if status == http.StatusRequestTimeout || status == http.StatusGatewayTimeout {
		c.Header().Set(contract.HeaderExceeded, err.Error())
		if c.holdLimit > 0 {
			c.Header().Set(contract.HeaderHeld, c.holdLimit.String())
		}
	}
	c.setDuration()
	Respond(c, status, body)
}

// setDuration sets the header with the time since the request has started, or else since it has arrived.
func (c *Call) setDuration() {
	seconds := time.Since(cmp.Or(c.Ticket.Start, c.Ticket.Arrival)).Seconds()
	c.Header().Set(contract.HeaderDuration, strconv.FormatFloat(seconds, 'f', 6, 64))
}

func errorResponse(err error, classic bool) (status int, body string) {
	var (
		request *requestbody.Error
		exit    *fork.ExitError
	)
	switch {
	case errors.Is(err, handler.ErrWakeFailed):
		return http.StatusBadGateway, err.Error() + "\n"
	case errors.Is(err, context.Canceled):
		return contract.StatusClientClosed, ""
	case errors.Is(err, context.DeadlineExceeded):
		if classic {
			return http.StatusRequestTimeout, "Killed process.\n"
		}
		return http.StatusGatewayTimeout, err.Error() + "\n"
	case errors.As(err, &request):
		return request.Status, request.Error() + "\n"
	case errors.As(err, &exit):
		if classic || len(exit.Output) > 0 {
			return http.StatusInternalServerError, exit.Text + "\n" + string(exit.Output)
		}
		return http.StatusInternalServerError, exit.Text
	case errors.Is(err, syscall.E2BIG): // headers become environment variables of the process
		return http.StatusRequestHeaderFieldsTooLarge, err.Error() + "\n"
	case errors.Is(err, proxy.ErrUnreachable), errors.Is(err, proxy.ErrBadResponse), errors.Is(err, fork.ErrResponseTooLarge), errors.Is(err, fork.ErrBadHead):
		return http.StatusBadGateway, err.Error() + "\n"
	case isNoRoom(err):
		return http.StatusServiceUnavailable, err.Error() + "\n"
	}
	return http.StatusInternalServerError, err.Error() + "\n"
}

func isNoRoom(err error) bool {
	_, ok := errors.AsType[parent.NoRoom](err)
	return ok
}
