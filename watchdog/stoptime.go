package watchdog

import (
	"time"

	"github.com/weir-run/weir/internal/base/settings"
)

// A platform kills a container some seconds after its stop signal, and a server may need them to save its data. So
// requests may delay the server's signal for only half of that time: under docker stop, the port closes after 1 s, a
// request of 20 s gets until 5 s, and the server has the other 5.
//
// That does not apply where requests are known to have longer: in a pod, under a local weir, or if the user has set a timeout.

const (
	// podHealthcheckInterval is the default of healthcheck_interval in a pod, whose Service learns of a stop only after
	// the signal. OpenFaaS's 30 s would use up the whole grace period.
	podHealthcheckInterval = 5 * time.Second
	// shortHealthcheckInterval is the default elsewhere. Other platforms stop routing before they signal.
	shortHealthcheckInterval = time.Second
)

// mayBePod is also true for DefaultConfig, which has no environment.
func (c *Config) mayBePod() bool { return len(c.Environ) == 0 || c.inPod() }

func (c *Config) defaultHealthcheckInterval() time.Duration {
	if c.mayBePod() {
		return min(c.WriteTimeout, podHealthcheckInterval)
	}
	return min(c.WriteTimeout, shortHealthcheckInterval)
}

// platformStopTime returns the default time between the stop signal and SIGKILL, outside a pod.
func (c *Config) platformStopTime() time.Duration {
	switch env := settings.ParseEnviron(c.Environ); {
	case env["FLY_MACHINE_ID"] != "", env["NOMAD_ALLOC_ID"] != "":
		return 5 * time.Second
	case env["ECS_CONTAINER_METADATA_URI_V4"] != "":
		return 30 * time.Second
	}
	return 10 * time.Second // Docker, podman and Cloud Run
}

// signalDelayLimit returns how long requests may delay the signal to a server that handles it, from the closing of the
// port. ok is false if they have all of shutdown_timeout.
func (c *Config) signalDelayLimit() (limit time.Duration, ok bool) {
	if c.Mode != ModeHTTP || c.mayBePod() || c.replica {
		return 0, false
	}
	t := c.timeouts()
	if !c.unset.shutdown.matches(c.ShutdownTimeout) || max(t.Exec, t.Write, t.Read) > 0 {
		return 0, false
	}
	limit = c.platformStopTime() / 2
	if c.unset.healthcheck.matches(c.HealthcheckInterval) { // who sets it has allowed for it
		limit -= c.HealthcheckInterval
	}
	return limit, true
}

// pollDelayLimit returns how long light requests may delay the signal to a wrapped server, from the closing of the port.
// The shorter default of healthcheck_interval takes no time from them.
func (c *Config) pollDelayLimit() time.Duration {
	if c.unset.healthcheck.matches(c.HealthcheckInterval) {
		return pollDrainTime + min(c.WriteTimeout, podHealthcheckInterval) - c.HealthcheckInterval
	}
	return pollDrainTime
}

// killGraceUsesShutdownTimeout reports whether a stopping server gets what requests have left of ShutdownTimeout.
func (c *Config) killGraceUsesShutdownTimeout() bool {
	return c.Mode == ModeHTTP && c.unset.kill.matches(c.KillGrace)
}
