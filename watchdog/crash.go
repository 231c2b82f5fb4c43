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

// restartReason returns why the handler is to be restarted for stuck_timeout, and what to do about it, or "".
func (w *Watchdog) restartReason() string {
	timeout := fmt.Sprintf("%s (%s)", w.cfg.StuckTimeout, contract.SettingName("stuck_timeout"))
	if w.probes.hangs() {
		return fmt.Sprintf("clients have left without a response, and it has answered nothing for %s: starting it again. If its jobs need longer, raise that setting", timeout)
	}
	if w.probes.allRequestsTimedOutFor(w.cfg.StuckTimeout) {
		return fmt.Sprintf("requests have only timed out for %s: starting it again. If they need longer, raise %s", timeout, contract.SettingName("exec_timeout"))
	}
	if kind := w.leakedResource(); kind != "" {
		return fmt.Sprintf("%s have been above their threshold for %s: starting it again. If it leaks them, set %s; otherwise raise their limit",
			kind.DisplayName(), timeout, contract.SettingName("handler_max_requests"))
	}
	return ""
}

func (w *Watchdog) onHandlerStuck(e handler.StuckEvent) {
	_, requests := w.describeRunningRequests()
	w.log.logFailure(fmt.Sprintf("%v. %s", e.Cause, requests))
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
