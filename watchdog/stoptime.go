package watchdog

import (
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/stoptime"
)

// This file collects the facts from which package stoptime computes the timeline of a stop. drain.go follows it.

// platform takes a program without an environment, as with DefaultConfig, for one in a pod.
func (c *Config) platform() stoptime.Platform {
	if len(c.Environ) == 0 {
		return stoptime.Pod
	}
	return stoptime.PlatformOf(settings.ParseEnviron(c.Environ))
}

// stopFacts returns the facts that are known at the start.
func (c *Config) stopFacts() stoptime.Facts {
	f := stoptime.Facts{
		Platform:            c.platform(),
		HealthcheckInterval: c.HealthcheckInterval,
		HealthcheckSet:      !c.unset.healthcheck.matches(c.HealthcheckInterval),
		ShutdownTimeout:     c.ShutdownTimeout,
		ShutdownTimeoutSet:  !c.unset.shutdown.matches(c.ShutdownTimeout),
		KillGrace:           c.KillGrace,
		KillGraceSet:        !c.unset.kill.matches(c.KillGrace),
		Server:              c.Mode == ModeHTTP,
	}
	t := c.timeouts()
	setByWeirRun := c.startedByWeirRun && c.ShutdownTimeout == contract.RunShutdownTimeout
	setByUser := f.ShutdownTimeoutSet && !setByWeirRun
	f.TimeoutSet = setByUser || max(t.Exec, t.Write, t.Read) > 0
	if c.replica {
		f.Platform = stoptime.Local
	}
	return f
}

// stopState is the progress of a stop. Only the goroutine of Run uses facts and began.
type stopState struct {
	facts stoptime.Facts
	began time.Time
	order atomic.Pointer[stopOrder] // nil unless a local weir stops this replica
	// responded means that the port is closed, and all requests have their responses. Upgraded connections do not count.
	responded atomic.Bool
}

// stopOrder is the last contract.ControlStop.
type stopOrder struct {
	occasion stoptime.Occasion
	signalBy time.Time
}

// callTime is stoptime.Facts.CallTime. It is safe for concurrent use.
func (w *Watchdog) callTime() (_ time.Duration, limit string) {
	f := w.cfg.stopFacts()
	f.GracePeriod = w.chain.AsyncCalls.GracePeriod()
	return f.CallTime()
}

// timeline returns the timeline as the facts are now, and the present time in it.
func (w *Watchdog) timeline() (t stoptime.Timeline, now time.Duration) {
	f := w.stopping.facts
	f.CallRuns = w.chain.AsyncCalls.AnyRunning()
	f.GracePeriod = w.chain.AsyncCalls.GracePeriod()
	if order := w.stopping.order.Load(); order != nil {
		f.Occasion = order.occasion
		f.SignalBy = order.signalBy.Sub(w.stopping.began)
	}
	// The time of the requests begins anew when a sleeping handler has had to wait for room.
	sincePortClosed := min(time.Since(w.stopping.began)-f.HealthcheckInterval, w.parentAdmission.TimeSinceLastWait())
	return stoptime.Plan(f), f.HealthcheckInterval + sincePortClosed
}
