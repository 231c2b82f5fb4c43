package watchdog

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/wait"
)

// drain continues to serve for healthcheck_interval, so that clients and Services can
// notice that the pod is not ready. Then it closes the listener and waits for the
// requests in progress.
func (w *Watchdog) drain(cause error, handlerExit <-chan error) error {
	reason := "shutting down"
	if cause != nil && !errors.Is(cause, context.Canceled) {
		reason = cause.Error()
	}
	w.log.printf("%s: no new connections in %s", reason, w.cfg.HealthcheckInterval)
	w.health.Set(health.Draining)
	w.removeLock()
	interval := time.NewTimer(w.cfg.HealthcheckInterval)
	defer interval.Stop()
	select {
	case <-interval.C:
	case err := <-handlerExit:
		w.failRequests()
		return err
	case <-w.kill:
		return ErrKilled
	}

	s := w.limiter.Stats()
	w.log.printf("No new connections allowed, draining: %d requests", s.Running+s.Waiting)
	timeout, cancel := context.WithTimeout(context.Background(), w.cfg.ShutdownTimeout)
	defer cancel()
	select {
	case <-w.shutdownServer(timeout):
	case err := <-handlerExit:
		w.failRequests()
		return err
	case <-w.kill:
		return ErrKilled
	}
	if timeout.Err() == nil && w.limiter.Running() > 0 {
		if err := w.closeUpgraded(timeout, handlerExit); err != nil {
			return err
		}
	}
	if timeout.Err() != nil {
		w.log.printf("shutdown_timeout of %s exceeded: aborting %d requests", w.cfg.ShutdownTimeout, w.limiter.Stats().Running)
		w.rejectWaiting()
	}
	return nil
}

// closeUpgraded is called when only upgraded connections are open, such as WebSockets. Only
// the handler can close them properly, and it does so when it is stopped.
func (w *Watchdog) closeUpgraded(ctx context.Context, handlerExit <-chan error) error {
	if w.child != nil {
		w.log.printf("%d upgraded connections are open: stopping the handler, so that it can close them", w.proxy.Upgraded())
		w.terminateHandler()
	}
	select {
	case <-w.awaitReleased(ctx):
	case <-handlerExit:
		ctx, cancel := context.WithTimeout(ctx, failTime) // for the handler's last data
		defer cancel()
		<-w.awaitReleased(ctx)
	case <-w.kill:
		return ErrKilled
	}
	return nil
}

const (
	// rejectTime limits how long rejectWaiting waits for the responses to be sent.
	rejectTime = 100 * time.Millisecond
	// failTime limits how long failRequests waits for the responses to be sent.
	failTime = 2 * time.Second
	// abortTime limits how long stopServers waits for runners, which kill the
	// processes of aborted requests.
	abortTime = time.Second
	// idlePollInterval is the interval of checks whether requests are in progress.
	idlePollInterval = 5 * time.Millisecond
)

// rejectWaiting rejects the requests in the queue.
func (w *Watchdog) rejectWaiting() {
	if w.limiter.Waiting() == 0 {
		return
	}
	w.closeQueue(errShuttingDown)
	ctx, cancel := context.WithTimeout(context.Background(), rejectTime)
	defer cancel()
	<-w.shutdownServer(ctx)
}

// failRequests responds with 502 to all requests because there is no handler.
func (w *Watchdog) failRequests() {
	w.health.Set(health.Dead)
	w.removeLock()
	w.closeQueue(errHandlerExited)
	if w.startup != nil {
		w.startup.fail()
	}
	ctx, cancel := context.WithTimeout(context.Background(), failTime)
	defer cancel()
	select {
	case <-w.shutdownServer(ctx):
	case <-w.kill:
	}
}

// shutdownServer returns a channel that is closed when all requests have their responses, or
// when ctx is done. Upgraded connections do not count.
func (w *Watchdog) shutdownServer(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = w.server.Shutdown(ctx)
	}()
	return done
}

// awaitReleased returns a channel that is closed when all slots are free, or when ctx is done.
// An upgraded connection has a slot.
func (w *Watchdog) awaitReleased(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for w.limiter.Running() > 0 && wait.For(ctx, idlePollInterval) == nil {
		}
	}()
	return done
}

// stopServers closes both servers and all connections, and waits for the runners of
// aborted requests, at most for abortTime.
func (w *Watchdog) stopServers() {
	w.closeQueue(errShuttingDown) // otherwise a waiting request would get the slot of an aborted one
	if w.proxy != nil {
		w.proxy.Close()
	}
	_ = w.server.Close()
	_ = w.metricsServer.Close()
	ctx, cancel := context.WithTimeout(context.Background(), abortTime)
	defer cancel()
	<-w.awaitReleased(ctx)
}
