package watchdog

import (
	"context"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
)

// How long a drain waits. Requests get shutdown_timeout. Asynchronous calls may take much longer than requests, so
// they get the pod's grace period, except for the time that the handler needs to save its data.

// callDrainTime returns how long asynchronous calls may run after the stop signal, and which of the contract's drain limits
// says so. There is none if the grace period is unknown and shutdown_timeout is unset; calls are then like other requests.
func (c *Config) callDrainTime(gracePeriod time.Duration) (_ time.Duration, limit string) {
	forRequests := c.HealthcheckInterval + c.ShutdownTimeout
	// A kill_grace that does not fit into the grace period must not take all of it from the calls.
	forCalls := max(gracePeriod-c.KillGrace, min(gracePeriod/2, forRequests))
	switch isSet := !c.unset.shutdown.matches(c.ShutdownTimeout); {
	case isSet && (gracePeriod == 0 || forRequests <= forCalls):
		return forRequests, contract.DrainLimitShutdownTimeout
	case gracePeriod == 0:
		return forRequests, ""
	}
	return forCalls, contract.DrainLimitGracePeriod
}

// drainDeadline returns a context that is done when the running requests must end. Its cause names the limit. It is called when the
// port closes; began is the time of the stop signal.
func (w *Watchdog) drainDeadline(began time.Time) (context.Context, context.CancelFunc) {
	requests, cancel := w.parentAdmission.WithDeadline(context.Background(), time.Now().Add(w.cfg.ShutdownTimeout),
		fmt.Errorf("shutdown_timeout of %s exceeded", w.cfg.ShutdownTimeout))
	calls := &w.chain.AsyncCalls
	forCalls, limit := w.cfg.callDrainTime(calls.GracePeriod())
	if limit != contract.DrainLimitGracePeriod || !calls.AnyRunning() {
		return requests, cancel
	}
	w.log.printf("asynchronous calls may run for another %s", max(0, forCalls-time.Since(began)).Round(time.Second))
	all, end := context.WithCancelCause(context.Background())
	go func() {
		for calls.AnyRunning() && wait.Sleep(all, exitPollInterval) == nil {
			if time.Since(began) >= forCalls {
				end(fmt.Errorf("the pod's grace period of %s is nearly over", calls.GracePeriod()))
			}
		}
		_ = wait.Sleep(all, exitPollInterval) // for the last bytes of the last response
		<-requests.Done()
		end(context.Cause(requests))
	}()
	return all, func() { end(nil); cancel() }
}

// pageDeadline returns until when a page that a browser waits for delays the stop signal. It is called like drainDeadline.
func (w *Watchdog) pageDeadline(began time.Time) time.Time {
	if !w.chain.AsyncCalls.InPod {
		return began // docker stop leaves no more than pollDrainTime
	}
	if w.reaper.AnyHandlesStopSignal() {
		return began // it can finish the page itself, and may need the rest of the grace period to save its data
	}
	// A short write_timeout must still leave the server time to end the polls.
	return time.Now().Add(min(podPageDrainTime-time.Since(began), w.cfg.ShutdownTimeout-pollDrainTime))
}
