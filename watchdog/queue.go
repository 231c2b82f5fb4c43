package watchdog

import (
	"context"
	"errors"
	"net/http"
	"os"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/limiter"
)

// Errors of waiting requests, in addition to those of the limiter and to
// context.Canceled if the client disconnected.
var (
	errQueueTimeout  = errors.New("before a slot was free") // follows the limit that was exceeded
	errShuttingDown  = errors.New("shutting down; the request was not started")
	errHandlerExited = errors.New("the handler exited before a slot was free")
)

// queueTimeoutError is errQueueTimeout with the limit that was exceeded.
type queueTimeoutError limit

func (e queueTimeoutError) Error() string { return limit(e).Error() + " " + errQueueTimeout.Error() }
func (e queueTimeoutError) Unwrap() error { return errQueueTimeout }

// waitForSlot waits for a slot for r and takes it. The error is limiter.ErrFull,
// a resource.Shortage, context.Canceled, one of the errors above, or a *requestbody.Error.
//
// Only queue_timeout, the client's X-Timeout and weir's X-Weir-Hand-Back limit the waiting time. The other
// timeouts start afterwards. The handler does not receive any part of the request while
// it waits.
func (w *Watchdog) waitForSlot(rw http.ResponseWriter, r *http.Request, arrival time.Time) error {
	if err := w.resources.Gate.RoomToWait(); err != nil {
		return err
	}
	if w.limiter.Waiting() >= w.cfg.MaxQueue && w.queueContext.Err() == nil {
		return limiter.ErrFull // a rejection needs no timer, and no watch for a disconnect
	}
	deadline, cause := w.queueDeadline(r, arrival)
	if err := w.awaitBody(rw, r, arrival, deadline, cause); err != nil {
		return err
	}
	own := queueTimeoutError{name: contract.HeaderTimeout, value: requestTimeout(r)}
	if d := headerDuration(r, contract.HeaderHandBack); d > 0 && (own.value == 0 || d < own.value) {
		own = queueTimeoutError{name: contract.HeaderHandBack, value: d}
	}
	ctx, stop := w.waitContext(r, after(arrival, own.value), own)
	defer stop()
	ctx, cancel := w.room.WithDeadline(ctx, deadline, cause)
	defer cancel()
	defer w.bufferBody(rw, r)()
	var queued time.Time
	err := w.limiter.Wait(ctx, func() { queued = time.Now() })
	if err == nil && (ctx.Err() != nil || w.queueContext.Err() != nil || httpserver.Disconnected(rw)) {
		// The slot became free at the same time.
		w.limiter.Release()
		err = context.Canceled
	}
	switch {
	case err == nil:
		if !queued.IsZero() {
			w.resume(rw, arrival, time.Since(queued))
		}
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case w.queueContext.Err() != nil:
		err = context.Cause(w.queueContext)
	}
	return err
}

// waitContext ends with the context of r, with queueContext, or with cause at the deadline unless that is zero.
func (w *Watchdog) waitContext(r *http.Request, deadline time.Time, cause error) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	unwatch := context.AfterFunc(w.queueContext, func() { cancel(context.Cause(w.queueContext)) })
	stopTimer := func() {}
	if !deadline.IsZero() {
		ctx, stopTimer = context.WithDeadlineCause(ctx, deadline, cause)
	}
	return ctx, func() {
		stopTimer()
		unwatch()
		cancel(nil)
	}
}

// awaitBody waits for the body of r before r takes a place in the queue, so that slow clients
// do not fill it.
func (w *Watchdog) awaitBody(rw http.ResponseWriter, r *http.Request, arrival, deadline time.Time, cause error) error {
	if r.ContentLength <= 0 {
		return nil
	}
	if w.limiter.Waiting() >= w.cfg.MaxQueue {
		return limiter.ErrFull // a slot might be free a moment later, and be taken without the body
	}
	read := after(arrival, w.timeouts.read)
	control := http.NewResponseController(rw)
	_ = control.SetReadDeadline(wait.Earlier(deadline, read))
	err := httpserver.AwaitBody(rw)
	_ = control.SetReadDeadline(read)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded) && !deadline.IsZero() && !time.Now().Before(deadline):
		return cause
	}
	return requestbody.ConvertReadError(r, err)
}

const (
	// shortBody is the length of a body that always fits into the kernel's buffer.
	shortBody = 64 << 10
	// maxBuffered is how much of a longer body is received while its request waits.
	maxBuffered = 1 << 20
	// maxWaitingBytes limits the memory for longer bodies. It is enough for eight bodies of
	// 1 MB, in a container that may have only 64 MB.
	maxWaitingBytes = 8 << 20
)

// bufferBody lets a long body arrive, because a disconnect can be detected only after that. If
// there is not enough memory for it, a disconnect is detected when the request gets its slot.
// Call free when the request does not wait any longer.
func (w *Watchdog) bufferBody(rw http.ResponseWriter, r *http.Request) (free func()) {
	size := min(r.ContentLength, maxBuffered)
	if size < 0 {
		size = maxBuffered
	}
	if size <= shortBody {
		return func() {}
	}
	free = func() { w.waitingBytes.Add(-size) }
	if w.waitingBytes.Add(size) > maxWaitingBytes {
		free()
		return func() {}
	}
	httpserver.BufferBody(rw, int(size))
	return free
}

// queueDeadline returns until when r may wait, and the error after that. Zero
// means no deadline.
func (w *Watchdog) queueDeadline(r *http.Request, arrival time.Time) (deadline time.Time, cause error) {
	if w.cfg.QueueTimeout > 0 {
		deadline, cause = arrival.Add(w.cfg.QueueTimeout+w.supervisor.StopLeft()), queueTimeoutError{name: "queue_timeout", value: w.cfg.QueueTimeout}
	}
	if d := requestTimeout(r); d > 0 && (deadline.IsZero() || arrival.Add(d).Before(deadline)) {
		deadline, cause = arrival.Add(d), queueTimeoutError{name: contract.HeaderTimeout, value: d}
	}
	return deadline, cause
}

// resume is called for a request that has waited for its slot.
func (w *Watchdog) resume(rw http.ResponseWriter, arrival time.Time, waited time.Duration) {
	w.metrics.queueWait.Observe(waited.Seconds())
	if w.autoLimit != nil {
		w.autoLimit.ObserveWait(min(waited, w.room.SinceWait()))
	}
	w.restartDeadlines(rw, arrival.Add(waited))
}

// restartDeadlines sets new deadlines for reading and writing, as if the request had arrived at start.
func (w *Watchdog) restartDeadlines(rw http.ResponseWriter, start time.Time) {
	control := http.NewResponseController(rw)
	_ = control.SetWriteDeadline(after(time.Now(), w.timeouts.serverWrite()))
	_ = control.SetReadDeadline(after(start, w.timeouts.read))
}
