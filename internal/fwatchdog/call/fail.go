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
	err = c.annotateUploadTimeout(err)
	shown := withSettingName(err)
	status, body := errorResponse(shown, c.chain.Mode == ModeClassic)
	c.Reason = shown.Error()
	c.Ticket.TimedOut = errors.Is(err, context.DeadlineExceeded)
	c.Ticket.Unanswered = status == contract.StatusClientClosed && !c.ResponseStarted()
	c.Ticket.Interrupted = status >= http.StatusInternalServerError && !c.Ticket.TimedOut
	c.recordFailure(err)
	c.recordDeparture(err)
	if l, _ := errors.AsType[TimeLimit](err); errors.Is(err, context.Canceled) || l.Name == contract.HeaderTimeout {
		c.chain.Admission.RecordAbandoned(&c.Ticket, c.ResponseStarted() && l.Name != contract.HeaderTimeout)
	}
	if errors.Is(err, context.Canceled) {
		c.Reason = "client disconnected"
	}
	if c.ResponseStarted() || status == contract.StatusClientClosed {
		c.report.appendTo(c, status)
		c.Status, c.aborted = status, true
		panic(http.ErrAbortHandler)
	}
	if status == http.StatusBadRequest || status == http.StatusRequestTimeout || status == http.StatusRequestEntityTooLarge {
		c.Header()["Connection"] = connectionClose
	}
	c.Header().Del("Trailer")
	if isAdmissionDenied(err) {
		c.reject(status, contract.RejectNoCapacity, body)
		return
	}
	// weir would hold a request that a failed wake-up has rejected, and its client would never learn the reason.
	fromGateway := c.Request.Header[contract.HeaderStartTime] != nil
	if errors.Is(err, handler.ErrWakeFailed) && !fromGateway || errors.Is(err, proxy.ErrUnreachable) {
		c.reject(status, contract.RejectHandlerDown, body)
		return
	}
	if errors.Is(err, handler.ErrSurvived) {
		c.Header().Set(contract.HeaderInterrupted, contract.InterruptedConnection)
	} else if errors.Is(err, handler.ErrInterrupted) || isBrokenConnection(err) {
		c.Header().Set(contract.HeaderInterrupted, contract.RejectHandlerDown)
	}
	if status == http.StatusRequestTimeout || status == http.StatusGatewayTimeout {
		c.Header().Set(contract.HeaderTimeoutExceeded, err.Error())
		if c.holdLimit > 0 {
			c.Header().Set(contract.HeaderSlotHeld, c.holdLimit.String())
		}
	}
	c.setDurationHeader()
	RespondAsWatchdog(c, status, body)
}

// setDurationHeader sets the header with the time since the request has started, or else since it has arrived.
func (c *Call) setDurationHeader() {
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
	case errors.Is(err, proxy.ErrUnreachable), errors.Is(err, proxy.ErrNoOutsideRoute), errors.Is(err, proxy.ErrBadResponse),
		errors.Is(err, fork.ErrResponseTooLarge), errors.Is(err, fork.ErrBadCGIHeader):
		return http.StatusBadGateway, err.Error() + "\n"
	case isAdmissionDenied(err):
		return http.StatusServiceUnavailable, err.Error() + "\n"
	}
	return http.StatusInternalServerError, err.Error() + "\n"
}

func isAdmissionDenied(err error) bool {
	_, ok := errors.AsType[parent.AdmissionError](err)
	return ok
}

func isBrokenConnection(err error) bool {
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
