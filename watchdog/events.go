package watchdog

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/host/portlock"
)

// onEvent passes an event of the handler on to the log, to the metrics, and to the weir that has started this process.
func (w *Watchdog) onEvent(event handler.Event) {
	switch e := event.(type) {
	case handler.StateChange:
		w.hibernation.onStateChange(e)
		w.onStateChange(e)
	case handler.HibernatedEvent:
		w.memory.releaseSoon()
		w.hibernation.onHibernated(e)
	case handler.AlreadyHibernated:
		parent.Send(w.hibernation.told)
	case handler.ResumedEvent:
		w.hibernation.onResumed(e)
	case handler.ProcessesLost:
		w.hibernation.onProcessesLost(e)
	case handler.HibernationRefused:
		w.hibernation.onRefused(e)
	case handler.CommandLaunched:
		command := mask.Command(w.cfg.Command)
		lines := []string{fmt.Sprintf("Forking: %s, arguments: %q", command[0], command[1:])}
		if e.Port != 0 {
			lines = append(lines, fmt.Sprintf("upstream_url is not set: starting the handler with PORT=%d, and waiting for the port that it opens", e.Port))
		}
		parent.Send(contract.Event{Kind: contract.EventStarting, Port: int(e.Port), Text: lines[len(lines)-1]})
		for _, line := range lines {
			w.log.printf("%s", line)
		}
	case handler.PortChosen:
		parent.Send(contract.Event{Kind: contract.EventServing, Port: int(e.Address.Port())})
		if e.Others != "" {
			e.Others = "; it also listens on " + e.Others + ". To choose another port, set upstream_url=http://HOST:PORT"
		}
		w.log.printf("forwarding requests to the handler at %s%s", e.Address, e.Others)
	case handler.PortAmbiguous:
		w.onPortAmbiguous(e)
	case handler.LoopbackUsed:
		w.warnOfLoopback("this machine has no other address", "connect it to a network")
	case handler.OutsideRoute:
		w.onOutsideRoute(e)
	case handler.StartSlow:
		w.onSlowStart(e)
	case handler.NoPortChosen:
		if port := w.cfg.wrappedServerPort(); port != 0 {
			w.log.errorf("the command has exited before it served port %d; see its output for the cause", port)
			break
		}
		w.log.errorf("the handler has exited before it served a port; see its output for the cause. Only if that is a port: %s", w.portConflictHint())
	case handler.HandlerKilled:
		parent.Send(contract.Event{Kind: contract.EventKilled})
		w.warnOfKill(e.Grace)
	case handler.SleepBlocked:
		if e.Error {
			w.log.logFailure("error: the handler stays awake " + e.Reason)
		} else {
			w.log.printf("the handler stays awake %s", e.Reason)
		}
	case handler.RestartEvent:
		w.metrics.restarts.Inc()
		w.log.printf("restarting the handler after %d requests (handler_max_requests); open streams: %d", e.Requests, e.Streams)
	case handler.CrashEvent:
		w.onCrash(e)
	case handler.StuckEvent:
		w.onHandlerStuck(e)
	case handler.RestartPostponed:
		w.log.warnf("the restart for handler_max_requests is postponed, because %v; the handler serves on until the next attempt", e.Reason)
	case handler.RestartDeferred:
		w.log.printf("the restart for handler_max_requests is postponed while other replicas restart; the handler serves on")
	case handler.RestartSlow:
		w.log.warnf("the restart for handler_max_requests has held new requests for %s, and still waits for the handler's work to end; add a replica to serve them meanwhile", e.For)
	case handler.PreemptRefused:
		parent.Send(contract.Event{Kind: contract.EventInUse, Text: e.Reason})
	case handler.PreemptAllowed:
		parent.Send(contract.Event{Kind: contract.EventUnused})
	case handler.BackgroundStart:
		parent.Send(contract.Event{Kind: contract.EventBackgroundStart})
	case handler.BackgroundStartEnded:
		parent.Send(contract.Event{Kind: contract.EventBackgroundStartEnded})
	case handler.OutOfMemory:
		parent.Send(contract.Event{Kind: contract.EventOutOfMemory})
	case handler.BusyEvent:
		w.onHandlerBusy(e)
	}
}

func (w *Watchdog) onOutsideRoute(e handler.OutsideRoute) {
	if e.Err == nil {
		parent.Send(contract.Event{Kind: contract.EventOutsideRoute})
		return
	}
	parent.Send(contract.Event{Kind: contract.EventOutsideRoute, Text: e.Err.Error()})
	if !e.Repeats {
		w.log.logFailure("error: requests from the network get 502: " + e.Err.Error())
	}
}

func (w *Watchdog) onSlowStart(e handler.StartSlow) {
	if e.Loading {
		parent.Send(contract.Event{Kind: contract.EventLoading, Seconds: int(e.After.Seconds())})
		w.log.warnf("not ready after %s: %v, so it is probably still loading", e.After, e.Err)
		return
	}
	elsewhere := strings.Join(e.Elsewhere, " or ")
	parent.Send(contract.Event{Kind: contract.EventSlowStart, Seconds: int(e.After.Seconds()), Unusable: e.Unusable, Elsewhere: elsewhere})
	where := ""
	if elsewhere != "" && w.cfg.wrappedServerPort() != 0 {
		where = wrapPortAdvice(e.Elsewhere)
	} else if elsewhere != "" {
		where = "; the handler listens elsewhere, so set upstream_url=" + elsewhere
	} else if e.Sockets != nil {
		where = "; if the handler serves HTTP on its Unix socket, set upstream_url=" + strings.Join(e.Sockets, " or ")
	} else if w.interactive && e.Unusable == "" {
		return // the command may be a shell, whose user needs no advice about ports
	} else if len(w.cfg.Command) > 0 {
		where = "; the handler does not listen anywhere yet"
	}
	reason := fmt.Sprintf("found no TCP port of the handler%s. %s", where, w.portConflictHint())
	if port := w.cfg.wrappedServerPort(); port != 0 {
		reason = fmt.Sprintf("%v (-wrap %d)%s", e.Err, port, where)
	} else if w.cfg.UpstreamURL != "" {
		reason = fmt.Sprintf("%v (upstream_url=%s)%s", e.Err, w.cfg.UpstreamURL, where)
	} else if e.Unusable != "" {
		reason = fmt.Sprintf("the handler listens only on %s; to use one of these, set upstream_url=http://HOST:PORT. %s", e.Unusable, w.portConflictHint())
	}
	w.log.warnf("not ready after %s: %s", e.After, reason)
}

func (w *Watchdog) onPortAmbiguous(a handler.PortAmbiguous) {
	var addresses []string
	for _, address := range a.Addresses {
		addresses = append(addresses, address.String())
	}
	list := strings.Join(addresses, " and ")
	parent.Send(contract.Event{Kind: contract.EventServing})
	parent.Send(contract.Event{Kind: contract.EventPortAmbiguous, Text: list})
	w.log.errorf("error: the handler serves HTTP at %s, and one may be an admin page. All requests get 502; %s", list, w.portAdvice())
}

// portAdvice says how to end a handler.PortAmbiguous. Callers see it too.
func (w *Watchdog) portAdvice() string {
	if w.cfg.replica {
		return contract.PortAdvice()
	}
	return "name the application's port with fwatchdog -wrap PORT -- COMMAND, or with upstream_url"
}

func (w *Watchdog) warnOfKill(grace time.Duration) {
	setting := "kill_grace"
	if w.health.State() >= health.Draining && w.cfg.Mode == ModeHTTP && w.cfg.unset.kill.matches(w.cfg.KillGrace) {
		setting = "shutdown_timeout"
	}
	if at := w.signaledAt.Load(); at != nil {
		grace = time.Since(*at)
	}
	w.log.warnf("warning: the handler still runs %s after %v (%s): killing it. If it needs longer to save its data, raise %[3]s",
		grace.Round(time.Millisecond), StopSignal(w.reaper.StopSignal()), setting)
}

func (w *Watchdog) onHandlerBusy(b handler.BusyEvent) {
	parent.Send(contract.Event{Kind: contract.EventBusy, Text: b.Text})
	if w.cfg.HandlerIdleTimeout <= 0 {
		return
	}
	w.metrics.setBusyGauge(b.Kind)
	if b.Overdue && w.cfg.parentIdleTime != w.cfg.HandlerIdleTimeout { // weir reports it for its own idle time
		w.logHandlerBusy(b)
	}
}

// logHandlerBusy logs work once between two requests, even if it comes and goes. It logs direct clients only once at all,
// because a health check would cause the same line after every request.
func (w *Watchdog) logHandlerBusy(b handler.BusyEvent) {
	period := b.Kind + b.Since.String()
	advice := "; to let it sleep regardless, set awake_while_busy=false"
	switch {
	case b.Kind == activity.BusyKindPort:
		if w.loggedClients {
			return
		}
		w.loggedClients = true
		advice = "; if health checks or HTTP clients are the cause, send them to fwatchdog's port instead" + advice
	case period == w.loggedWork:
		return
	default:
		w.loggedWork = period
	}
	if b.Kind == activity.BusyKindRequest {
		advice = ""
	}
	w.log.printf("no new request for %s, but the handler stays awake because %s%s", w.cfg.HandlerIdleTimeout, b.Text, advice)
}

func (w *Watchdog) onStateChange(c handler.StateChange) {
	took, timeout := c.Took.Round(time.Millisecond), w.supervisor.IdleTimeout()
	if c.To == handler.Asleep {
		parent.Send(contract.Event{Kind: contract.EventAsleep})
	}
	switch {
	case c.To == handler.Serving && c.From.Paused():
		w.resources.SampleNow()
	case c.To == handler.Serving:
		if w.cfg.UpstreamURL != "" {
			parent.Send(contract.Event{Kind: contract.EventServing})
		}
		parent.Send(contract.Event{Kind: contract.EventStarted})
		if w.cfg.ReadyPath == "" {
			w.lock.setReady()
		}
		w.health.Set(health.Serving)
		w.chain.Unanswered.Reset()
		w.chain.Unanswered.Departures.ForgetOutput()
		w.resources.SampleNow() // what the handler holds before its first request
		w.handlerStarted = time.Now()
		if c.From == handler.Waking {
			w.metrics.wakes.WithLabelValues(wakeOK).Inc()
			w.metrics.wakeSeconds.Observe(c.Took.Seconds())
			w.log.printf("the handler is awake; it took %s to start", took)
			return
		}
		if w.hibernation.enabled() && !w.hibernation.noDisk {
			w.log.printf("the handler hibernates after %s without requests, to a file in %s (handler_sleep)", timeout, w.hibernation.dir)
		} else if timeout > 0 {
			w.log.printf("the handler is stopped after %s without requests, and started again for the next one (handler_idle_timeout)", timeout)
		}
		w.memory.releaseSoon()
	case c.To == handler.Stopping && c.Cause == handler.ErrIdle:
		w.log.printf("no request for %s: stopping the handler", c.Idle)
	case c.To == handler.Stopping && errors.Is(c.Cause, handler.ErrWakeFailed):
		w.metrics.wakes.WithLabelValues(wakeFailed).Inc()
		w.log.errorf("%v; the waiting requests get 502, and /_/ready fails until a start succeeds. The next one follows in %s at the earliest", c.Cause, c.Pause)
	case c.To == handler.Asleep && c.Cause == handler.ErrIdle:
		if !w.hibernation.counted {
			w.metrics.sleeps.Inc()
		}
		w.memory.releaseSoon()
		if w.admission.Stats().AnyWaiting {
			w.log.printf("the handler took %s to stop, and requests have arrived meanwhile", took)
		} else {
			w.log.printf("the handler sleeps until the next request; it took %s to stop", took)
		}
	case c.To == handler.Waking && w.supervisor.StartFailure() != nil:
		w.log.printf("trying again to start the handler")
	case c.To == handler.Waking && c.Cause == nil:
		w.log.printf("a request is waiting: waking the handler")
	case c.To == handler.Exited && c.Cause != nil:
		if errors.Is(c.Cause, portlock.ErrTaken) {
			parent.Send(contract.Event{Kind: contract.EventAddressTaken})
		}
		w.markHandlerDead()
	}
}

// portConflictHint is for handlers that do not start because they need one of the watchdog's ports.
func (w *Watchdog) portConflictHint() string {
	if w.cfg.replica { // weir has chosen the watchdog's ports
		return "It should listen on $PORT, or on a port that no other program uses"
	}
	other := "$PORT or any other port"
	if w.cfg.wrapsServer() {
		other = "another port"
	}
	return fmt.Sprintf("It cannot listen on %d or %d, because fwatchdog does. If its address is already in use, let it listen on %s, "+
		"or move fwatchdog: set port (now %[1]d, where callers connect) or metrics_port (now %[2]d)", w.Port(), w.MetricsPort(), other)
}
