package watchdog

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// clock applies the time limits to one request, and knows which of them has ended it. Runners keep
// the two deadlines. They know nothing of the limit on silence, which ends the request's context.
// Clocks are reused, so that a request allocates no timer.
type clock struct {
	mu sync.Mutex
	// timer calls checkSilence after at most timerSet, which is 0 if it is not running. It keeps
	// running between requests, because setting it costs more than the rest of the clock.
	timer    *time.Timer
	timerSet time.Duration
	clockState
}

type clockState struct {
	w           *Watchdog
	response    *response // nil while the clock is not in use
	arrival     time.Time
	exec, write time.Time // deadlines; zero means none
	execLimit   limit     // the reason for exec
	// asyncTime is WEIR_ASYNC_MAX_TIME if the request is an asynchronous call, else 0.
	asyncTime time.Duration
	cancel    context.CancelCauseFunc // of a request that does not come from httpserver
	grpc      bool                    // the client need not send anything while its stream is open
	watching  bool                    // the limit on silence applies
	frozen    time.Time               // since when the request is paused, or zero
	silence   error                   // not nil if silence has ended the request
}

var clocks = sync.Pool{New: func() any { return new(clock) }}

// startClock starts the clock of a request that has been admitted. Use the returned request
// in place of r, and call stop when the runner has returned.
func (w *Watchdog) startClock(ww *response, r *http.Request) (*clock, *http.Request) {
	c, t, start := clocks.Get().(*clock), &w.timeouts, ww.ticket.Start
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clockState = clockState{
		w: w, response: ww, arrival: ww.ticket.Arrival,
		exec: wait.Deadline(start, t.exec), write: wait.Deadline(start, t.write), execLimit: limit{name: "exec_timeout", value: t.exec},
		asyncTime: ww.ticket.AsyncTime,
	}
	ww.clock = c
	if c.asyncTime > 0 {
		delete(r.Header, contract.HeaderAsyncTime)
	}
	c.applyCallerLimits()
	if !c.exec.IsZero() && c.write.IsZero() {
		c.setWriteDeadline()
	}
	c.watching = t.silence.value > 0 && c.asyncTime == 0
	if (c.watching || w.cfg.StuckTimeout > 0) && r.Body != nil && r.Body != http.NoBody && ww.flow.body == nil {
		ww.flow.body, r.Body = r.Body, (*flowBody)(&ww.flow)
	}
	if !c.watching {
		return c, r
	}
	if r.ProtoMajor > 1 {
		var ctx context.Context
		ctx, c.cancel = context.WithCancelCause(r.Context())
		r, c.grpc = r.WithContext(ctx), grpccall.Is(r)
	}
	ww.progressAt(start.Sub(flowEpoch))
	if c.timerSet == 0 || c.timerSet > t.silence.value {
		c.setTimer(t.silence.value)
	}
	return c, r
}

func (c *clock) setTimer(d time.Duration) {
	c.timerSet = d
	if c.timer == nil {
		c.timer = time.AfterFunc(d, c.checkSilence)
	} else {
		c.timer.Reset(d)
	}
}

func (c *clock) stop() {
	c.mu.Lock()
	if c.cancel != nil {
		c.cancel(nil)
	}
	c.response.clock = nil
	c.clockState = clockState{}
	c.mu.Unlock()
	clocks.Put(c)
}

// clockOf returns the clock of the request that rw responds to. The request for ready_path has none.
func clockOf(rw http.ResponseWriter) *clock {
	if ww, ok := rw.(*response); ok {
		return ww.clock
	}
	return nil
}

func (c *clock) asyncLimit() limit { return limit{name: "WEIR_ASYNC_MAX_TIME", value: c.asyncTime} }

// callerDeadline returns the first deadline that the caller has set, or zero, and its limit. These count from the arrival,
// but without the start of the handler.
func (c *clock) callerDeadline() (time.Time, limit) {
	t := &c.response.ticket
	l := limit{name: contract.HeaderTimeout, value: t.Timeout}
	if c.asyncTime > 0 && (l.value == 0 || c.asyncTime < l.value) {
		l = c.asyncLimit()
	}
	return wait.Deadline(c.arrival.Add(t.Waits.For(admission.Start)), l.value), l
}

func (c *clock) applyCallerLimits() {
	if deadline, l := c.callerDeadline(); !deadline.IsZero() && (c.exec.IsZero() || deadline.Before(c.exec)) {
		c.exec, c.execLimit = deadline, l
	}
}

// setWriteDeadline interrupts a write to a slow client soon after the deadline. In the modes with a
// process for each request, exec limits only the process.
func (c *clock) setWriteDeadline() {
	deadline := c.write
	if mode := c.w.cfg.Mode; deadline.IsZero() && (mode == ModeHTTP || mode == ModeInproc) {
		deadline = c.exec
	}
	if !deadline.IsZero() {
		_ = http.NewResponseController(c.response).SetWriteDeadline(deadline.Add(writeGrace))
	}
}

// freeze stops the limits of the function while the request is paused. It returns the deadline that the caller has set, or zero.
func (c *clock) freeze() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = time.Now()
	deadline, _ := c.callerDeadline()
	return deadline
}

// thaw undoes freeze, and returns the new deadlines and the length of the pause.
func (c *clock) thaw(r *http.Request) (exec, write time.Time, paused time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	paused, c.frozen = time.Since(c.frozen), time.Time{}
	if read := c.w.timeouts.read; read > 0 && r.ContentLength != 0 {
		_ = http.NewResponseController(c.response).SetReadDeadline(time.Now().Add(read + paused))
	}
	if !c.exec.IsZero() {
		c.exec = c.exec.Add(paused)
	}
	if !c.write.IsZero() {
		c.write = c.write.Add(paused)
	}
	c.setWriteDeadline()
	c.response.Progress()
	c.applyCallerLimits()
	return c.exec, c.write, paused
}

// checkSilence ends the request if it has been silent for too long, and otherwise sets the timer
// again. The timer of an earlier request may call it too.
func (c *clock) checkSilence() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timerSet = 0
	if !c.watching || c.silence != nil {
		return
	}
	t, f := &c.w.timeouts, &c.response.flow
	l, reading := t.silence, f.reading.Load() && !c.grpc
	if reading {
		l = t.uploadSilence
	}
	// Other limits apply here: client_timeout, and a read_timeout that is set.
	if l.value == 0 || !c.frozen.IsZero() || f.writes.Load() > 0 || f.uploading() && time.Since(c.response.ticket.Start) < t.read {
		c.setTimer(t.silence.value)
		return
	}
	if left := l.value - f.silentFor(); left > 0 {
		c.setTimer(left)
		return
	}
	c.silence = l
	if reading {
		c.silence = uploadError(l)
	}
	if c.cancel != nil {
		c.cancel(context.DeadlineExceeded)
	} else {
		httpserver.Expire(c.response)
	}
	if f.uploading() {
		_ = http.NewResponseController(c.response).SetReadDeadline(time.Unix(1, 0))
	}
}

// uploadError is the error of a request whose body has not arrived within l. It does not wrap l,
// because the handler has not timed out.
func uploadError(l limit) error {
	return &requestbody.Error{Status: http.StatusRequestTimeout, Err: lateUpload(l)}
}

type lateUpload limit

func (l lateUpload) Error() string { return limit(l).Error() }

// deadline returns the first deadline of the request, or zero, and its limit.
func (c *clock) deadline() (time.Time, limit) {
	if c.write.IsZero() || !c.exec.IsZero() && !c.write.Before(c.exec) || c.outlastsWrite() {
		return c.exec, c.execLimit
	}
	return c.write, limit{name: "write_timeout", value: c.w.timeouts.write}
}

// outlastsWrite reports whether the response is an event stream to which write_timeout does not apply.
func (c *clock) outlastsWrite() bool {
	switch c.w.cfg.Mode {
	case ModeHTTP:
		return c.response.eventStream
	case ModeStatic, ModeInproc:
		return false
	}
	return isEventStream(c.w.cfg.ContentType)
}

func isEventStream(contentType string) bool {
	const name = "text/event-stream"
	return len(contentType) >= len(name) && strings.EqualFold(contentType[:len(name)], name)
}

// beginResponse is called with the header of the handler's response. A response that is aborted
// cannot say why, so the gateway learns the deadline of an asynchronous call in advance.
func (c *clock) beginResponse(h http.Header) {
	if types := h["Content-Type"]; len(types) > 0 {
		c.response.eventStream = isEventStream(types[0])
	}
	if c.asyncTime > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		deadline, l := c.deadline()
		h.Set(contract.HeaderDeadline, deadline.Sub(c.arrival).String()+" "+l.Error())
	}
}

// maxAsyncLead is how much earlier than this clock the gateway's timer of an asynchronous call may
// expire. It starts before the call is sent.
const maxAsyncLead = 250 * time.Millisecond

// explain returns the limit that has ended the request, if err was caused by one, and otherwise err.
func (c *clock) explain(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	deadline, l := c.deadline()
	timedOut, canceled := errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled)
	stall := httpserver.Stalled(c.response)
	switch {
	case stall > 0 && (timedOut || canceled):
		return limit{name: "client_timeout", value: stall}
	case (timedOut || canceled) && !deadline.IsZero() && !time.Now().Before(deadline):
		return l
	case c.silence != nil:
		return c.silence
	case canceled && c.asyncTime > 0 && time.Since(c.arrival) > c.asyncTime-maxAsyncLead:
		return c.asyncLimit()
	}
	return err
}

// explainUpload adds the limit to the error of a body that has not arrived in time.
func (w *Watchdog) explainUpload(ww *response, err error) error {
	var request *requestbody.Error
	if !errors.As(err, &request) || request.Status != http.StatusRequestTimeout {
		return err
	}
	if stall := httpserver.Stalled(ww); stall > 0 {
		return uploadError(limit{name: "client_timeout", value: stall})
	}
	if w.timeouts.read > 0 {
		return uploadError(limit{name: "read_timeout", value: w.timeouts.read})
	}
	return err
}

// timeoutOf returns the limit that has just ended the request that rw responds to.
func timeoutOf(rw http.ResponseWriter) error {
	if c := clockOf(rw); c != nil {
		return c.explain(context.DeadlineExceeded)
	}
	return context.DeadlineExceeded
}
