package watchdog

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/host/process"
)

// drain continues to serve for healthcheck_interval, so that clients and Services can
// notice that the pod is not ready. Then it closes the listener and waits for the
// requests in progress.
func (w *Watchdog) drain(cause error, handlerExit <-chan error) error {
	reason, began := "shutting down", time.Now()
	if cause != nil && !errors.Is(cause, context.Canceled) {
		reason = cause.Error()
	}
	w.log.printf("%s: no new connections in %s", reason, w.cfg.HealthcheckInterval)
	if sig, ok := errors.AsType[StopSignal](cause); ok && w.cfg.wrapsServer() {
		w.reaper.SetStopSignal(syscall.Signal(sig))
	}
	w.health.Set(health.Draining)
	w.lock.close()
	select {
	case <-time.After(w.cfg.HealthcheckInterval):
	case err := <-handlerExit:
		w.failRequests()
		return err
	case <-w.kill:
		return ErrKilled
	}

	w.log.printf("No new connections allowed, draining: %d requests", w.admission.Stats().RunningOrWaiting())
	timeout, cancel := w.drainDeadline(began)
	defer cancel()
	requestsEnd := time.Now().Add(w.cfg.ShutdownTimeout)
	if w.cfg.killGraceUsesShutdownTimeout() {
		w.killAt = requestsEnd.Add(w.cfg.KillGrace)
	}
	closed, closedAt, pagesEnd := w.shutdownServer(timeout), time.Now(), w.pageDeadline(began)
	signalDue, late := w.signalDue(), false
	for !late && timeout.Err() == nil && !w.onlyStreamsLeft(closed, closedAt, pagesEnd) {
		select {
		case <-signalDue:
			late = w.reaper.AnyHandlesStopSignal() // any other server has nothing to save, and would only cut its requests
		case <-time.After(idlePollInterval):
		case err := <-handlerExit:
			w.failRequests()
			return err
		case <-w.kill:
			return ErrKilled
		}
	}
	if !w.killAt.IsZero() && time.Now().After(requestsEnd) { // calls have taken longer, which must not cost the server its time
		w.killAt = time.Now().Add(w.cfg.KillGrace)
	}
	if late {
		w.rejectWaiting()
	}
	if timeout.Err() == nil && w.runningCount() > 0 && w.reaper.AnyRunning() {
		w.logSignalDespiteRequests(late)
		if err := w.terminateAndWait(timeout); err != nil {
			return err
		}
	} else if err := w.awaitResponses(timeout, nil); err != nil {
		return err
	}
	if timeout.Err() == nil {
		return nil
	}
	w.log.errorf("%v: aborting %d requests", context.Cause(timeout), w.runningCount())
	w.rejectWaiting()
	if w.runningCount() == 0 || !w.reaper.AnyRunning() {
		return nil
	}
	if w.cfg.wrapsServer() && w.signaledAt.Load() != nil { // it waits for the end of its streams, as nginx does after SIGQUIT
		return nil
	}
	// The handler may still end its responses properly.
	w.killAt = time.Now().Add(w.cfg.KillGrace)
	grace, cancel := context.WithDeadline(context.Background(), w.killAt)
	defer cancel()
	return w.terminateAndWait(grace)
}

// signalDue returns a channel that receives after signalDelayLimit, or never if there is none.
func (w *Watchdog) signalDue() <-chan time.Time {
	if limit, ok := w.cfg.signalDelayLimit(); ok {
		return time.After(limit)
	}
	return nil
}

func (w *Watchdog) logSignalDespiteRequests(late bool) {
	if late {
		w.log.printf("%d requests still run: stopping the handler, so that it can save its data before the platform kills it; "+
			"to let requests finish first, set shutdown_timeout", w.runningCount())
		return
	}
	w.log.printf("only %d endless streams, long polls and upgraded connections are open: stopping the handler, so that it can end them", w.runningCount())
	if w.chain.Polls != nil && w.chain.Polls.Count(0) > 0 {
		w.log.printf("a slow request looks like a long poll; to let light requests finish before the stop signal, set shutdown_timeout")
	}
}

// runningCount returns the number of requests and probes that have a slot.
func (w *Watchdog) runningCount() int { return w.admission.Stats().SlotsInUse() }

// onlyStreamsLeft reports whether all requests have their responses, except endless streams, upgraded
// connections and long polls. closed is the result of shutdownServer, which was called at closedAt, and pagesEnd that of pageDeadline.
func (w *Watchdog) onlyStreamsLeft(closed <-chan struct{}, closedAt, pagesEnd time.Time) bool {
	streams, http1Streams := w.chain.Streams.Count()
	upgraded, polls := 0, 0
	if w.chain.Polls != nil && time.Since(closedAt) >= w.cfg.pollDelayLimit() && (!w.chain.Polls.AnyAwaitsPage(pollDrainTime) || time.Now().After(pagesEnd)) {
		polls = w.chain.Polls.Count(pollDrainTime)
	}
	if w.proxy != nil {
		upgraded = w.proxy.UpgradedConnCount()
	}
	if s := w.admission.Stats(); s.SlotsInUse() > streams+upgraded+polls || s.Waiting[admission.CauseSlot] > 0 || w.chain.AsyncCalls.AnyRunning() {
		return false
	}
	select {
	case <-closed:
		return true
	default: // another connection may have a request that was not read yet
		return polls > 0 || streams > 0 && !w.server.Accepting() && w.server.Connections() <= http1Streams
	}
}

// terminateAndWait asks the handler to exit, and waits until the responses have ended, the
// handler has exited, or ctx is done.
func (w *Watchdog) terminateAndWait(ctx context.Context) error {
	w.signaledAt.CompareAndSwap(nil, new(time.Now()))
	w.chain.AsyncCalls.MarkInterrupted()
	if w.proxy != nil {
		w.proxy.MarkUpstreamStopping()
	}
	w.reaper.Terminate()
	return w.awaitResponses(ctx, func() bool {
		w.reaper.Terminate()
		return w.reaper.AnyRunning()
	})
}

// awaitResponses waits until all responses have ended or ctx is done. If handlerRuns is set, it
// waits only failFlushTimeout, for the last data, after that has returned false.
func (w *Watchdog) awaitResponses(ctx context.Context, handlerRuns func() bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		<-w.shutdownServer(ctx)
		<-w.awaitSlotsReleased(ctx)
	}()
	for {
		select {
		case <-ended:
			return nil
		case <-w.kill:
			return ErrKilled
		case <-time.After(exitPollInterval):
			if handlerRuns != nil && !handlerRuns() {
				handlerRuns = nil
				defer time.AfterFunc(failFlushTimeout, cancel).Stop()
			}
		}
	}
}

const (
	// pollDrainTime is enough for most pages. After podHealthcheckInterval, it ends within the 10 s of docker stop.
	pollDrainTime = 3 * time.Second
	// podPageDrainTime counts from the stop signal. It ends well within the 30 s that a pod has by default.
	podPageDrainTime = 20 * time.Second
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
	<-w.shutdownServer(ctx)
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
	select {
	case <-w.shutdownServer(ctx):
	case <-w.kill:
	}
}

// shutdownServer returns a channel that is closed when all requests have their responses, or
// when ctx is done. Upgraded connections do not count.
func (w *Watchdog) shutdownServer(ctx context.Context) (responsesDone <-chan struct{}) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = w.server.Shutdown(ctx)
	}()
	return done
}

// awaitSlotsReleased returns a channel that is closed when all slots are free, or when ctx is done.
// An upgraded connection has a slot.
func (w *Watchdog) awaitSlotsReleased(ctx context.Context) (released <-chan struct{}) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for w.runningCount() > 0 && wait.Sleep(ctx, idlePollInterval) == nil {
		}
	}()
	return done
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
	ctx, cancel := context.WithTimeout(context.Background(), abortTimeout)
	defer cancel()
	<-w.awaitSlotsReleased(ctx)
	return status
}
