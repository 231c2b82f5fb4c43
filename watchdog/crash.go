package watchdog

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
)

// What the log and the metrics say about a handler that has crashed or is stuck.

// launchesHTTPServer reports whether fwatchdog has a server that it could start again.
func (c *Config) launchesHTTPServer() bool { return c.Mode == ModeHTTP && len(c.Command) > 0 }

func (c *Config) restartsOnCrash() bool { return c.HandlerRestart && c.launchesHTTPServer() }

// restartsWhenStuck needs no handler_restart under a local weir, which has no liveness probe.
func (c *Config) restartsWhenStuck() bool {
	return c.StuckTimeout > 0 && (c.HandlerRestart || c.replica) && c.launchesHTTPServer()
}

func (w *Watchdog) onCrash(c handler.CrashEvent) {
	n, requests := w.describeRunningRequests()
	next := ""
	switch {
	case c.Restarts && w.cfg.restartsOnCrash():
		w.metrics.crashes.Inc()
		next = ": starting it again"
	case n == 0 || w.signaledAt.Load() != nil: // the line about the exit says it all, or the drain has stopped it
		return
	case !c.Restarts && !w.cfg.HandlerRestart:
		requests += ". To start it again while other requests wait, set " + contract.SettingName("handler_restart") + "=true"
	}
	w.log.logFailure(fmt.Sprintf("the handler has crashed (%s)%s. %s", c.Exit.Text, next, requests))
}

func (w *Watchdog) onHandlerStuck() {
	_, requests := w.describeRunningRequests()
	w.log.logFailure(fmt.Sprintf("the handler is stuck, because requests have only timed out for %s (%s): starting it again. If they need longer, raise %s. %s",
		w.cfg.StuckTimeout, contract.SettingName("stuck_timeout"), contract.SettingName("exec_timeout"), requests))
}

// describeRunningRequests returns the number of requests that may have caused a fault, and a sentence that lists them.
func (w *Watchdog) describeRunningRequests() (n int, sentence string) {
	n, list := w.resources.Gate.DescribeRunningCalls(time.Now())
	return n, runningRequestsText(n, list)
}

func runningRequestsText(n int, list string) string {
	switch n {
	case 0:
		return "No request was running"
	case 1:
		return "1 request was running: " + list
	}
	return fmt.Sprintf("%d requests were running: %s", n, list)
}
