package call

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/stream"
)

// timeoutClock applies the time limits to one request, and knows which of them has ended it. Runners keep
// the two deadlines, and know nothing of the limit on silence, which ends the request's context.
// Clocks are reused, so that a request allocates no timer.
type timeoutClock struct {
	mu sync.Mutex
	// timer calls checkIdleTimeout after at most timerSet, which is 0 if it is not running. It keeps
	// running between requests, because setting it costs more than the rest of the clock.
	timer    *time.Timer
	timerSet time.Duration
	clockState
}

type clockState struct {
	call        *Call         // nil while the clock is not in use
	request     *http.Request // of call, before startClock has replaced it
	exec, write time.Time     // deadlines; zero means none
	execLimit   TimeLimit     // the reason for exec
	// maxAsyncTime is WEIR_ASYNC_MAX_TIME if the request is an asynchronous call, else 0.
	maxAsyncTime time.Duration
	cancel       context.CancelCauseFunc // of a request that does not come from httpserver
	grpc         bool                    // the client need not send anything while its stream is open
	watching     bool                    // the limit on silence applies
	frozen       time.Time               // since when the request is paused, or zero
	silence      error                   // not nil if silence has ended the request
	silenced     chan struct{}           // closed then; nil until SilenceExceeded is called
}

var timeoutClockPool = sync.Pool{New: func() any { return new(timeoutClock) }}

// startClock starts the clock of a request that has been admitted. Stop the clock when the Runner has returned.
func (c *Call) startClock() {
	c.clock = timeoutClockPool.Get().(*timeoutClock)
	c.clock.start(c)
}

func (c *timeoutClock) start(call *Call) {
	r, t, start := call.Request, &call.chain.Timeouts, call.Ticket.Start
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clockState = clockState{
		call: call, request: r,
		exec: wait.Deadline(start, t.Exec), write: wait.Deadline(start, t.Write), execLimit: TimeLimit{Name: "exec_timeout", Value: t.Exec},
		maxAsyncTime: call.Ticket.AsyncTime,
	}
	if c.maxAsyncTime > 0 {
		delete(r.Header, contract.HeaderAsyncTimeout)
		httpserver.AllowPausedReader(call) // weir stops reading while its own memory is short
	}
	c.applyCallerDeadline()
	if !c.exec.IsZero() && c.write.IsZero() {
		c.setWriteDeadline()
	}
	c.watching = t.Silence.Value > 0 && c.maxAsyncTime == 0
	if (c.watching || call.chain.WatchUploads || call.awaited) && r.Body != nil && r.Body != http.NoBody && call.progressTracker.body == nil {
		call.progressTracker.body, r.Body = r.Body, (*progressBody)(&call.progressTracker)
	}
	if !c.watching {
		return
	}
	if r.ProtoMajor > 1 {
		var ctx context.Context
		ctx, c.cancel = context.WithCancelCause(r.Context())
		call.Request, c.grpc = r.WithContext(ctx), grpccall.IsGRPC(r)
	}
	call.recordProgressAt(start.Sub(progressEpoch))
	if c.timerSet == 0 || c.timerSet > t.Silence.Value {
		c.setTimer(t.Silence.Value)
	}
}

func (c *timeoutClock) setTimer(d time.Duration) {
	c.timerSet = d
	if c.timer == nil {
		c.timer = time.AfterFunc(d, c.checkIdleTimeout)
	} else {
		c.timer.Reset(d)
	}
}

func (c *timeoutClock) stop() {
	c.mu.Lock()
	if c.cancel != nil {
		c.cancel(nil)
	}
	c.call.clock, c.call.Request = nil, c.request
	c.clockState = clockState{}
	c.mu.Unlock()
	timeoutClockPool.Put(c)
}

func (c *timeoutClock) asyncTimeLimit() TimeLimit {
	return TimeLimit{Name: "WEIR_ASYNC_MAX_TIME", Value: c.maxAsyncTime}
}

// callerDeadline returns the first deadline that the caller has set, or zero, and its limit. These count from the arrival,
// but without the start of the handler.
func (c *timeoutClock) callerDeadline() (time.Time, TimeLimit) {
	t := &c.call.Ticket
	l := TimeLimit{Name: contract.HeaderTimeout, Value: t.Timeout}
	if c.maxAsyncTime > 0 && (l.Value == 0 || c.maxAsyncTime < l.Value) {
		l = c.asyncTimeLimit()
	}
	return wait.Deadline(t.Arrival.Add(t.Waits.For(admission.CauseStart)), l.Value), l
}

func (c *timeoutClock) applyCallerDeadline() {
	if deadline, l := c.callerDeadline(); !deadline.IsZero() && (c.exec.IsZero() || deadline.Before(c.exec)) {
		c.exec, c.execLimit = deadline, l
	}
}

// setWriteDeadline interrupts a write to a slow client soon after the deadline. In the modes with a
// process for each request, exec limits only the process.
func (c *timeoutClock) setWriteDeadline() {
	deadline := c.write
	if mode := c.call.chain.Mode; deadline.IsZero() && (mode == ModeProxy || mode == ModeInProcess) {
		deadline = c.exec
	}
	if !deadline.IsZero() {
		_ = http.NewResponseController(c.call).SetWriteDeadline(deadline.Add(TimeoutResponseGrace))
	}
}

// pause stops the limits of the function while the request is paused. It returns the deadline that the caller has set, or zero.
func (c *timeoutClock) pause() (deadlineOfCaller time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = time.Now()
	deadline, _ := c.callerDeadline()
	return deadline
}

// resume undoes pause, and returns the new deadlines and the length of the pause.
func (c *timeoutClock) resume() (exec, write time.Time, paused time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	paused, c.frozen = time.Since(c.frozen), time.Time{}
	if read := c.call.chain.Timeouts.Read; read > 0 && c.request.ContentLength != 0 {
		_ = http.NewResponseController(c.call).SetReadDeadline(time.Now().Add(read + paused))
	}
	if !c.exec.IsZero() {
		c.exec = c.exec.Add(paused)
	}
	if !c.write.IsZero() {
		c.write = c.write.Add(paused)
	}
	c.setWriteDeadline()
	c.call.RecordProgress()
	c.applyCallerDeadline()
	return c.exec, c.write, paused
}

// checkIdleTimeout ends the request if it has been silent for too long, and otherwise sets the timer
// again. The timer of an earlier request may call it too.
func (c *timeoutClock) checkIdleTimeout() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timerSet = 0
	if !c.watching || c.silence != nil {
		return
	}
	t, f := &c.call.chain.Timeouts, &c.call.progressTracker
	l, reading := t.Silence, f.reading.Load() && !c.grpc
	if reading {
		l = t.UploadSilence
	}
	// Other limits apply here: client_timeout, and a read_timeout that is set.
	if l.Value == 0 || !c.frozen.IsZero() || f.writes.Load() > 0 || f.uploading() && time.Since(c.call.Ticket.Start) < t.Read {
		c.setTimer(t.Silence.Value)
		return
	}
	if left := l.Value - f.idleFor(); left > 0 {
		c.setTimer(left)
		return
	}
	c.silence = l
	if reading {
		c.silence = newUploadTimeoutError(l)
	}
	if c.silenced != nil {
		close(c.silenced)
	}
	if c.cancel != nil {
		c.cancel(context.DeadlineExceeded)
	} else {
		httpserver.ExpireContext(c.call)
	}
	if f.uploading() {
		_ = http.NewResponseController(c.call).SetReadDeadline(time.Unix(1, 0))
	}
}

// deadline returns the first deadline of the request, or zero, and its limit.
func (c *timeoutClock) deadline() (time.Time, TimeLimit) {
	if c.write.IsZero() || !c.exec.IsZero() && !c.write.Before(c.exec) || c.ignoresWriteTimeout() {
		return c.exec, c.execLimit
	}
	return c.write, TimeLimit{Name: "write_timeout", Value: c.call.chain.Timeouts.Write}
}

// ignoresWriteTimeout reports whether the response is an event stream to which write_timeout does not apply.
func (c *timeoutClock) ignoresWriteTimeout() bool {
	switch c.call.chain.Mode {
	case ModeProxy:
		return c.call.eventStream
	case ModeInProcess:
		return false
	}
	return stream.IsEventStream(c.call.chain.ContentType)
}

// beginResponse is called with the header of the handler's response. A response that is aborted
// cannot say why, so the gateway learns the deadline of an asynchronous call in advance.
func (c *timeoutClock) beginResponse(h http.Header) {
	if types := h["Content-Type"]; len(types) > 0 {
		c.call.eventStream = stream.IsEventStream(types[0])
	}
	if c.maxAsyncTime > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		deadline, l := c.deadline()
		h.Set(contract.HeaderDeadline, deadline.Sub(c.call.Ticket.Arrival).String()+" "+l.Error())
	}
}

// maxAsyncTimerSkew is how much earlier than this clock the gateway's timer of an asynchronous call may
// expire. That timer starts before the call is sent.
const maxAsyncTimerSkew = 250 * time.Millisecond

// timeoutCause returns the limit that has ended the request, if err was caused by one, and otherwise err.
func (c *timeoutClock) timeoutCause(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	deadline, l := c.deadline()
	timedOut, canceled := errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled)
	stall := httpserver.ExceededStallTimeout(c.call)
	switch {
	case stall > 0 && (timedOut || canceled):
		return TimeLimit{Name: "client_timeout", Value: stall}
	case (timedOut || canceled) && !deadline.IsZero() && !time.Now().Before(deadline):
		return l
	case c.silence != nil:
		return c.silence
	case canceled && c.maxAsyncTime > 0 && time.Since(c.call.Ticket.Arrival) > c.maxAsyncTime-maxAsyncTimerSkew:
		return c.asyncTimeLimit()
	}
	return err
}
