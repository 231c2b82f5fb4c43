package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

// lastRequestsTime is how long the last requests may take if asynchronous calls have used up WEIR_SHUTDOWN_TIMEOUT. The
// grace period of the chart has room for it.
const lastRequestsTime = 5 * time.Second

// ErrInterrupted is the cause of a drain for which somebody waits at a terminal.
var ErrInterrupted = errors.New("interrupted")

// drain reports weir as not ready, but serves new requests until load balancers
// have noticed. Then it closes the listener and waits for the running requests.
//
// With the embedded store, the asynchronous calls come before all that: no successor can start while they run, and they may
// need the gateway themselves. After Ctrl-C, new requests would only prolong the stop.
func (w *Server) drain(force context.Context, cause error, stopProvider stopFunc) {
	callsEnded := make(chan struct{})
	var replicas sync.WaitGroup
	defer replicas.Wait()
	draining, endDrain := context.WithCancelCause(force)
	defer endDrain(nil)
	if w.local != nil {
		replicas.Go(func() {
			w.stopReplicasDuringDrain(draining, callsEnded, stopProvider)
			endDrain(errStreamsEnd)
		})
	}
	timeout := w.config.ShutdownTimeout
	callsComeFirst := w.config.usesEmbeddedNATS() && !errors.Is(cause, ErrInterrupted)
	if callsComeFirst {
		began := time.Now()
		go w.drainCalls(force, w.config.DrainInterval+timeout, callsEnded)
		select {
		case <-callsEnded:
		case <-time.After(timeout):
		}
		timeout = max(timeout-time.Since(began), min(timeout, lastRequestsTime))
	}
	w.gateway.Drain()
	if w.cluster != nil {
		w.cluster.AwaitEndpointRemoval(force)
	}
	isForced := wait.Sleep(force, w.config.DrainInterval) != nil // the following steps then only report what they abort
	if !callsComeFirst {
		go w.drainCalls(force, timeout, callsEnded)
	}
	ctx, cancel := context.WithTimeout(draining, timeout)
	defer cancel()
	var ports sync.WaitGroup
	ports.Go(func() { _ = w.servicePorts.Shutdown(ctx) }) // WaitUntilIdle reports its requests
	err := w.server.Shutdown(ctx)
	ports.Wait()
	if err != nil && (!isForced || w.gateway.WaitUntilIdle(ctx) != nil) { // a forced Shutdown also fails without requests
		w.logAbortedDrain(ctx, "requests aborted: still running %s")
	}
	<-callsEnded // asynchronous calls are also requests of the gateway
	// The gateway also counts the requests that were just reported.
	if w.gateway.WaitUntilIdle(ctx) != nil && err == nil {
		w.logAbortedDrain(ctx, "upgraded connections closed: still open %s")
	}
}

// drainCalls starts no more asynchronous calls, and interrupts those that still run after the timeout.
func (w *Server) drainCalls(force context.Context, timeout time.Duration, ended chan<- struct{}) {
	defer close(ended)
	ctx, cancel := context.WithTimeout(force, timeout)
	defer cancel()
	if w.async != nil && w.async.Drain(ctx) != nil {
		w.logAbortedDrain(ctx, "asynchronous calls aborted: still running %s; they will run again")
	}
}

// logAbortedDrain warns of work that drain has not waited for. The reason why ctx is done replaces %s.
func (w *Server) logAbortedDrain(ctx context.Context, format string) {
	switch {
	case errors.Is(context.Cause(ctx), errStreamsEnd):
		w.log.Info("closing the remaining streams")
	case errors.Is(ctx.Err(), context.Canceled):
		w.log.Warn(fmt.Sprintf(format, "at the second signal"))
	default:
		w.log.Warn(fmt.Sprintf(format, "after WEIR_SHUTDOWN_TIMEOUT"), "timeout", w.config.ShutdownTimeout)
	}
}

// defaultDrainInterval is 0 for the local provider, because there is no load balancer.
const defaultDrainInterval = 5 * time.Second
