package watchdog

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Mode http: package handler runs the process.

// defaultIdleKillGrace is the grace period of Kubernetes. Nothing hurries an idle stop, whereas at shutdown a container
// engine kills everything after 10 s.
const defaultIdleKillGrace = 30 * time.Second

// idleKillGrace returns the time between SIGTERM and SIGKILL when the handler goes to sleep.
func (c *Config) idleKillGrace() time.Duration {
	if c.unset.kill.matches(c.KillGrace) {
		return defaultIdleKillGrace
	}
	return c.KillGrace
}

func (c *Config) mayRestartHandler() bool {
	return c.HandlerIdleTimeout > 0 || c.HandlerMaxRequests > 0 || c.restartsOnCrash() || c.restartsWhenStuck()
}

func (c *Config) checkMaxRequests(report reportFunc) {
	switch n := c.HandlerMaxRequests; {
	case n < 0:
		report("handler_max_requests", strconv.Itoa(n), "a number that is not negative")
	case n > 0 && (c.Mode != ModeHTTP || len(c.Command) == 0):
		report("handler_max_requests", strconv.Itoa(n), "0, or "+contract.SettingName("mode")+"=http with a command: fwatchdog can only restart a server that it has started")
	}
}

func (c *Config) checkSleep(report reportFunc) {
	switch value := c.HandlerIdleTimeout.String(); {
	case c.HandlerIdleTimeout <= 0:
	case c.Mode != ModeHTTP:
		report("handler_idle_timeout", value, "off, or "+contract.SettingName("mode")+"=http: in other modes, no process runs between requests")
	case len(c.Command) == 0:
		report("handler_idle_timeout", value, "off, or a command in fprocess or after --: fwatchdog can only stop a handler that it has started")
	}
	if !slices.Contains([]string{"", "stop", sleepModeHibernate}, c.HandlerSleep) {
		report("handler_sleep", c.HandlerSleep, "stop or hibernate")
	}
}

// Wake starts or continues a sleeping handler without a request, and begins its idle time anew. It returns at once.
func (w *Watchdog) Wake() {
	if w.supervisor != nil {
		w.supervisor.Wake()
	}
}

// handlerCondition returns the value of contract.HeaderHandlerCondition.
func handlerCondition(s *handler.Supervisor) (headerValue string) {
	switch {
	case s.StartFailure() != nil:
		return contract.HandlerFailed
	case s.Restarting():
		return contract.HandlerRestarting
	}
	return contract.HandlerNormal
}

// shouldRejectDuringRestart reports whether another pod would serve r sooner than this one, whose handler r would wait for.
func (w *Watchdog) shouldRejectDuringRestart(r *http.Request) bool {
	return r.Header.Get(contract.HeaderHasOtherPod) == "true" && handlerCondition(w.supervisor) != contract.HandlerNormal
}

// httpRunner sets w.proxy and w.supervisor, and gives the supervisor to the guards, the admission and the chain.
func (w *Watchdog) httpRunner() (_ call.Runner, err error) {
	c, p := &w.cfg, proxy.NewWithoutAddress()
	if c.UpstreamURL != "" {
		p, err = proxy.New(c.UpstreamURL)
		if err != nil {
			return nil, err
		}
	}
	p.BufferBody, p.MaxBody = c.BufferHTTP, c.MaxBody
	if p.BufferBody {
		p.MaxBody = c.maxBufferedBodySize()
	}
	p.Reuse, p.OnConnect, p.HTTP2 = reuseModes[c.Reuse], w.metrics.registerConnectionCounter(), httpserver.HasHTTP2
	p.HideDisconnect, p.Memory.Free = c.HideDisconnect, c.newFreeMemoryFunc()
	p.Follower = &call.AbandonedTracker{Timeout: cmp.Or(w.timeouts.Exec, c.WriteTimeout), KeepsSlot: c.MaxInflight > 0, Warnf: w.log.warnf}
	only, _ := strconv.ParseUint(c.serverPort, 10, 16)
	cfg := handler.Config{
		Command: c.Command, Environ: c.Environ, FindPort: c.UpstreamURL == "", OnlyPort: uint16(only), Named: c.namedAddress(), OwnsProcess: w.OwnsProcess,
		IdleTimeout: c.HandlerIdleTimeout, WakeTimeout: cmp.Or(w.timeouts.Exec, w.timeouts.Silence.Value), IdleGrace: c.idleKillGrace(), Abort: w.kill, HibernateTimeout: c.HibernateTimeout,
		BusyWithin: cmp.Or(c.HandlerIdleTimeout, c.parentIdleTime), MeasureWork: c.AwakeWhileBusy, OnDemand: c.HandlerIdleTimeout > 0 || c.replica,
		MaxRequests: c.HandlerMaxRequests, JobTimeout: w.timeouts.HandlerTimeout(),
		Reaper: w.reaper, Proxy: p, CopyOutput: w.logOutput.copyHandlerOutput, OnEvent: w.onEvent, Logf: w.log.printf,
		Draining: func() bool { return w.health.State() >= health.Draining },
	}
	if w.parentAdmission != nil {
		cfg.AwaitAdmission = w.parentAdmission.Await
	}
	cfg.HasNeighbors, cfg.AvoidLoopback = c.replica, c.AvoidLoopback
	cfg.AlwaysLoopback = c.alwaysLoopback && !c.AvoidLoopback
	w.warnOfLoopbackURL()
	cfg.PortAdvice = w.portAdvice()
	cfg.Restart, cfg.FaultGrace = c.restartsOnCrash(), c.KillGrace
	if c.restartsWhenStuck() {
		cfg.Stuck = w.restartReason
	}
	p.KeepUnsent = cfg.Restart || cfg.Stuck != nil
	if w.OwnsProcess {
		cfg.Streams = c.inheritedStdio(w.Stdout, w.Stderr)
	}
	w.interactive = cfg.Streams.Stderr != nil
	w.hibernation = hibernationReporter{cfg: c, log: w.log, metrics: w.metrics}
	if err := w.hibernation.prepare(); err != nil {
		return nil, err
	}
	w.hibernation.denyIOUring()
	cfg.HibernateDir = w.hibernation.dir
	w.proxy, w.supervisor = p, handler.New(cfg)
	w.resources.HandlerPID, w.resources.Asleep = w.supervisor.PID, w.supervisor.IsAsleep
	w.admission.Handler = w.supervisor
	if c.mayRestartHandler() {
		w.metrics.registerSleepMetrics(w.supervisor.IsAsleep, w.supervisor.RestartTime)
		w.admission.HandsBack, w.chain.Failure = w.shouldRejectDuringRestart, w.supervisor.StartFailure
	}
	if cfg.Restart {
		w.metrics.registerCrashMetrics()
	}
	if cfg.Restart || cfg.FindPort {
		w.chain.Responds = w.supervisor.RecordResponse
	}
	return call.ProxyRunner(w.supervisor, p), nil
}
