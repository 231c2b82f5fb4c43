package watchdog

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
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// invoke runs an admitted request within its time limits. repeat means that it must be admitted and sent again.
func (w *Watchdog) invoke(ww *response, r *http.Request) (repeat bool) {
	ww.streamMark = streamMark{streams: &w.streams, request: r}
	defer ww.unmark()
	c, r := w.startClock(ww, r)
	defer c.stop()
	ww.fromHandler = true
	err := w.run(ww, r, c.exec, c.write)
	ww.fromHandler = false
	if err == nil && ww.writeTimedOut { // the modes static and inproc do not return errors of writes
		err = context.DeadlineExceeded
	}
	if err == handler.ErrRepeat {
		return true
	}
	if err != nil {
		w.fail(ww, r, c.explain(err))
	} else if ww.isLoad() {
		w.unanswered.reset()
	}
	return false
}

// fail responds to a request whose admission or runner returned err. If the response has
// already begun, fail aborts the connection, so that the client can see that the
// response is incomplete.
func (w *Watchdog) fail(ww *response, r *http.Request, err error) {
	err = w.explainUpload(ww, err)
	shown := forUser(err)
	status, body := w.errorResponse(shown)
	ww.reason = shown.Error()
	ww.ticket.TimedOut = errors.Is(err, context.DeadlineExceeded)
	w.noteFailure(ww, err)
	if l, _ := errors.AsType[limit](err); errors.Is(err, context.Canceled) || l.name == contract.HeaderTimeout {
		w.admission.Abandon(&ww.ticket)
	}
	if errors.Is(err, context.Canceled) {
		ww.reason = "client disconnected"
	}
	if ww.begun() || status == contract.StatusClientClosed {
		ww.abortStatus = status
		panic(http.ErrAbortHandler)
	}
	if status == http.StatusBadRequest || status == http.StatusRequestTimeout || status == http.StatusRequestEntityTooLarge {
		ww.Header()["Connection"] = connectionClose
	}
	ww.Header().Del("Trailer")
	if isNoRoom(err) {
		w.reject(ww, r, status, contract.RejectRoom, body)
		return
	}
	// weir would hold a rejected request for another pod, and its client would never learn the reason.
	if errors.Is(err, handler.ErrWakeFailed) && r.Header[contract.HeaderStartTime] == nil {
		w.reject(ww, r, status, contract.RejectHandler, body)
		return
	}
	if errors.Is(err, proxy.ErrUnreachable) { // the handler has not received the request
		w.supervisor.NoteRefusal()
		w.reject(ww, r, status, contract.RejectHandler, body)
		return
	}
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		ww.Header().Set(contract.HeaderInterrupted, contract.RejectHandler)
	}
	if status == http.StatusRequestTimeout || status == http.StatusGatewayTimeout {
		ww.Header().Set(contract.HeaderExceeded, err.Error())
	}
	ww.Header().Set(contract.HeaderDuration, strconv.FormatFloat(time.Since(cmp.Or(ww.ticket.Start, ww.ticket.Arrival)).Seconds(), 'f', 6, 64))
	writeOwnResponse(ww, status, body)
}

func (w *Watchdog) errorResponse(err error) (status int, body string) {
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
		if w.cfg.Mode == ModeClassic {
			return http.StatusRequestTimeout, "Killed process.\n"
		}
		return http.StatusGatewayTimeout, err.Error() + "\n"
	case errors.As(err, &request):
		return request.Status, request.Error() + "\n"
	case errors.As(err, &exit):
		if w.cfg.Mode == ModeClassic {
			return http.StatusInternalServerError, exit.Text + "\n" + string(exit.Output)
		}
		return http.StatusInternalServerError, exit.Text
	case errors.Is(err, syscall.E2BIG): // headers become environment variables of the process
		return http.StatusRequestHeaderFieldsTooLarge, err.Error() + "\n"
	case errors.Is(err, proxy.ErrUnreachable), errors.Is(err, proxy.ErrBadResponse), errors.Is(err, fork.ErrResponseTooLarge):
		return http.StatusBadGateway, err.Error() + "\n"
	case isNoRoom(err):
		return http.StatusServiceUnavailable, err.Error() + "\n"
	}
	return http.StatusInternalServerError, err.Error() + "\n"
}
