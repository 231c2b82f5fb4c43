package manifest

import (
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/watchdog"
)

// DrainTimes has the longest times of the steps in which fwatchdog stops.
type DrainTimes struct{ Interval, Shutdown, KillGrace time.Duration }

// Total returns the grace period that fwatchdog needs.
func (d *DrainTimes) Total() time.Duration { return d.Interval + d.Shutdown + d.KillGrace }

// DrainTimesOf returns how a fwatchdog with these variables stops, or nil if one of its times is invalid.
func DrainTimesOf(env map[string]string) *DrainTimes {
	// Other settings may need variables of the image to be valid. The first variable gives the defaults of a pod.
	times := []string{"KUBERNETES_SERVICE_HOST=kubernetes"}
	for _, name := range []string{"read_timeout", "write_timeout", "exec_timeout", "healthcheck_interval", "shutdown_timeout", "kill_grace"} {
		times = append(times, name+"="+settings.Lookup(env, name).Value)
	}
	cfg, err := watchdog.FromCommand([]string{"handler"}, times, watchdog.ModeHTTP)
	if err != nil || len(cfg.Warnings()) > 0 {
		return nil
	}
	return &DrainTimes{cfg.HealthcheckInterval, cfg.ShutdownTimeout, cfg.KillGrace}
}
