package watchdog

import (
	"cmp"
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/stoptime"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/stream"
)

// drain follows the timeline of package stoptime, up to the time at which stop closes the remaining connections.
func (w *Watchdog) drain(cause error, handlerExit <-chan error) error {
	w.stopping.began = time.Now()
	reason := "shutting down"
	if cause != nil && !errors.Is(cause, context.Canceled) {
		reason = cause.Error()
	}
	w.log.printf("%s: no new connections in %s", reason, w.cfg.HealthcheckInterval)
	if sig, ok := errors.AsType[StopSignal](cause); ok && w.cfg.wrapsServer() {
		w.reaper.SetStopSignal(syscall.Signal(sig))
	}
	w.health.Set(health.Draining)
	w.lock.close()
	t, _ := w.timeline()
	if err := w.pause(t.ClosePort, handlerExit); err != nil {
		return err
	}

	w.log.printf("No new connections allowed, draining: %d requests", w.admission.Stats().RunningOrWaiting())
	if t, now := w.timeline(); w.callsHaveGracePeriod() {
		w.log.printf("asynchronous calls may run for another %s", max(0, t.Signal-now).Round(time.Second))
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() { w.stopping.responded.Store(w.server.Shutdown(ctx) == nil) }()
	defer w.scheduleKill()
	if err := w.awaitSignalTime(handlerExit); err != nil {
		return err
	}
	w.warnOfUnfinishedWork()
	if w.runningCount() == 0 {
		return nil // stop sends the signal, after it has closed the idle connections to the server
	}
	return w.signalAndAwaitResponses()
}

// awaitSignalTime returns when the handler is to get its signal.
func (w *Watchdog) awaitSignalTime(handlerExit <-chan error) error {
	mayHandleSignal := w.stopping.facts.Server
	for {
		t, now := w.timeline()
		switch {
		case now >= t.Signal:
			w.logAbortedRequests(t)
			w.rejectWaiting()
			return nil
		case w.onlyLeft(firstStreamKind(t, now)):
			if n := w.runningCount(); n > 0 {
				w.log.printf("only %d streams are open: stopping the handler, so that it can end them", n)
			}
			return nil
		case now >= t.EarlySignal && mayHandleSignal:
			mayHandleSignal = w.reaper.AnyHandlesStopSignal()
			if mayHandleSignal {
				w.log.printf("%d requests still run: stopping the handler, so that it can save its data before the platform kills it; "+
					"to let requests finish first, set shutdown_timeout", w.runningCount())
				w.rejectWaiting()
				return nil
			}
			w.log.printf("the handler does not handle the signal, so it gets it when %d requests have ended", w.runningCount())
		}
		if err := w.pause(idlePollInterval, handlerExit); err != nil {
			return err
		}
	}
}

// signalAndAwaitResponses asks the handler to exit, and returns when its responses have ended or are to be cut.
func (w *Watchdog) signalAndAwaitResponses() error {
	t, now := w.timeline()
	hasProcess := w.reaper.AnyRunning()
	if !hasProcess && now >= t.Signal {
		return nil
	}
	w.stopping.facts.Signaled = now
	w.signaledAt.Store(new(time.Now()))
	if hasProcess {
		w.chain.AsyncCalls.MarkInterrupted()
	}
	if hasProcess && w.proxy != nil {
		w.proxy.MarkUpstreamStopping()
	}
	for lastRan, nextCheck := now, now; w.runningCount() > 0 || !w.stopping.responded.Load(); t, now = w.timeline() {
		if hasProcess && now >= nextCheck {
			nextCheck = now + exitPollInterval
			w.reaper.Terminate()
			if w.reaper.AnyRunning() {
				lastRan = now
			}
		}
		switch {
		case hasProcess && now >= lastRan+failFlushTimeout: // its last data has had time to be sent
			return nil
		case now >= t.CloseStreams && w.onlyLeft(min(stream.GRPC, firstStreamKind(t, now))):
			w.log.printf("closing %d streams, so that the handler does not wait for them", w.runningCount())
			return nil
		case now >= t.CloseAll:
			w.log.errorf("closing %d requests that have not ended in time", w.runningCount())
			return nil
		}
		if err := w.pause(idlePollInterval, nil); err != nil {
			return err
		}
	}
	return nil
}

// scheduleKill is called when the drain ends.
func (w *Watchdog) scheduleKill() {
	_, now := w.timeline()
	f := &w.stopping.facts
	f.Signaled = cmp.Or(f.Signaled, now)
	f.Closed = now
	t, _ := w.timeline()
	w.killAt = time.Now().Add(t.Kill - now)
}

// pause returns nil after d, or the error that ends the drain before that.
func (w *Watchdog) pause(d time.Duration, handlerExit <-chan error) error {
	select {
	case <-time.After(d):
		return nil
	case err := <-handlerExit:
		w.failRequests()
		return err
	case <-w.kill:
		return ErrKilled
	}
}

// firstStreamKind returns the first kind of request that no longer delays the signal.
func firstStreamKind(t stoptime.Timeline, now time.Duration) stream.Kind {
	switch {
	case now >= t.AwaitGETs:
		return stream.GET
	case now >= t.AwaitGRPC:
		return stream.GRPC
	}
	return stream.Endless
}

// onlyLeft reports whether all requests have their responses, except those of this kind and the later ones.
func (w *Watchdog) onlyLeft(kind stream.Kind) bool {
	s := w.admission.Stats()
	left := w.chain.Streams.AtLeast(kind) // after the slots, so that one that has just ended cannot stand in for a request
	switch {
	case s.SlotsInUse() > left, s.Waiting[admission.CauseSlot] > 0, w.chain.AsyncCalls.AnyRunning():
		return false
	case w.stopping.responded.Load():
		return true
	case left == 0:
		return false
	case kind == stream.GET: // weir has sent its last request long ago
		return true
	}
	// Another connection may have a request that was not read yet.
	return !w.server.Accepting() && w.server.Connections() <= w.chain.Streams.AtLeast(stream.EndlessOnHTTP1)
}

// runningCount returns the number of requests and probes that have a slot.
func (w *Watchdog) runningCount() int { return w.admission.Stats().SlotsInUse() }

// callsHaveGracePeriod reports whether a running asynchronous call makes the pod's grace period the limit of the stop.
func (w *Watchdog) callsHaveGracePeriod() bool {
	_, limit := w.callTime()
	return limit == contract.DrainLimitGracePeriod && w.chain.AsyncCalls.AnyRunning()
}

// warnOfUnfinishedWork is called before scripts get their signal. No client would notice the end of such work.
func (w *Watchdog) warnOfUnfinishedWork() {
	work, _ := w.scriptWork.Load().(string)
	if work == "" && w.cfg.forksPerRequest() && w.runningCount() == 0 && w.reaper.AnyRunning() {
		work = "a background process of an earlier request still runs"
	}
	if work != "" {
		w.log.logFailure("stopping although " + work + ". To protect such work, make it an asynchronous call")
	}
}

func (w *Watchdog) logAbortedRequests(t stoptime.Timeline) {
	switch n := w.runningCount(); {
	case w.callsHaveGracePeriod():
		w.log.errorf("the pod's grace period of %s is nearly over: aborting %d requests", w.chain.AsyncCalls.GracePeriod(), n)
	case n > 0:
		w.log.errorf("shutdown_timeout of %s exceeded: aborting %d requests", t.Signal-t.ClosePort, n)
	}
}

const (
	// rejectFlushTimeout limits how long rejectWaiting waits for the responses to be sent.
	rejectFlushTimeout = 100 * time.Millisecond
	// failFlushTimeout limits how long failRequests waits for the responses to be sent.
	failFlushTimeout = 2 * time.Second
	// abortTimeout limits how long stop waits for the runners of aborted requests.
	abortTimeout = time.Second
	// idlePollInterval is the interval of checks whether requests are in progress.
	idlePollInterval = 5 * time.Millisecond
	// exitPollInterval is the interval of checks whether the handler still runs.
	exitPollInterval = 100 * time.Millisecond
)

// rejectWaiting rejects the requests that have not started.
func (w *Watchdog) rejectWaiting() {
	if !w.admission.Stats().AnyWaiting {
		return
	}
	w.admission.Close(admission.ErrShuttingDown)
	ctx, cancel := context.WithTimeout(context.Background(), rejectFlushTimeout)
	defer cancel()
	_ = w.server.Shutdown(ctx)
}

// markHandlerDead rejects all further requests, because there is no handler.
func (w *Watchdog) markHandlerDead() {
	w.health.Set(health.Dead)
	w.lock.close()
	w.admission.Close(admission.ErrHandlerExited)
}

// failRequests responds with 502 to all requests.
func (w *Watchdog) failRequests() {
	w.markHandlerDead()
	ctx, cancel := context.WithTimeout(context.Background(), failFlushTimeout)
	defer cancel()
	go func() {
		defer cancel()
		_ = w.server.Shutdown(ctx)
	}()
	select {
	case <-ctx.Done():
	case <-w.kill:
	}
}

// stop ends all connections and processes. The connections are closed first, so that no client takes the end of a
// process for the end of its response. It returns how the handler of mode http has exited.
func (w *Watchdog) stop() (status process.Status) {
	w.admission.Close(admission.ErrShuttingDown) // otherwise a waiting request would get the slot of an aborted one
	if w.proxy != nil {
		w.proxy.Close()
	}
	_ = w.server.Close()
	_ = w.metricsServer.Close()
	grace := w.cfg.KillGrace
	if !w.killAt.IsZero() {
		grace = time.Until(w.killAt)
	}
	if w.supervisor != nil {
		status = w.supervisor.Stop(grace)
	} else if w.reaper.Stop(grace, 0, w.kill) {
		w.onEvent(handler.HandlerKilled{Grace: w.cfg.KillGrace})
	}
	for end := time.Now().Add(abortTimeout); w.runningCount() > 0 && time.Now().Before(end); {
		time.Sleep(idlePollInterval)
	}
	return status
}
