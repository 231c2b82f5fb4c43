package watchdog

import (
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/stoptime"
)

// podVariable gives the defaults of a pod, which are also those of DefaultConfig.
const podVariable = "KUBERNETES_SERVICE_HOST=192.0.2.1"

// Package stoptime tests the timeline. These are the facts that the settings give it.
func TestStopTimes(t *testing.T) {
	const s = time.Second
	const replica, weirRun = " WEIR_REPLICA=true", " WEIR_RUN=true"
	for variables, want := range map[string]struct{ closePort, signal time.Duration }{
		"":                                {s, 5 * s},
		"FLY_MACHINE_ID=1":                {s, 2500 * time.Millisecond},
		"NOMAD_ALLOC_ID=1":                {s, 2500 * time.Millisecond},
		"ECS_CONTAINER_METADATA_URI_V4=x": {s, 15 * s},
		podVariable:                       {5 * s, 20 * s},
		replica:                           {s, 31 * s},
		"healthcheck_interval=150s":       {150 * s, 155 * s},
		"exec_timeout=0":                  {s, 5 * s},
		"exec_timeout=10m":                {s, 601 * s},
		"write_timeout=500ms":             {s / 2, s},
		"shutdown_timeout=30s":            {s, 31 * s},
		"shutdown_timeout=1h" + weirRun:   {s, 5 * s},
		"shutdown_timeout=2m" + weirRun:   {s, 121 * s},
	} {
		cfg, err := FromCommand([]string{"server"}, append(strings.Fields(variables), "PATH=/bin"), ModeHTTP)
		if err != nil {
			t.Fatal(err)
		}
		if got := stoptime.Plan(cfg.stopFacts()); got.ClosePort != want.closePort || got.EarlySignal != want.signal {
			t.Errorf("%q: the port closes after %s, and the signal comes after %s; want %+v", variables, got.ClosePort, got.EarlySignal, want)
		}
	}
	if got := DefaultConfig(ModeInproc).HealthcheckInterval; got != 5*s {
		t.Errorf("a program that may run in a pod closes its port after %s", got)
	}
}

func TestCommandHasNoLimitOnSilence(t *testing.T) {
	for _, mode := range []Mode{ModeStreaming, ModeClassic} {
		for _, variable := range []string{"PATH=/bin", "mode=serializing"} {
			cfg, err := FromCommand([]string{"program"}, []string{variable}, mode)
			if limits := cfg.timeouts(); err != nil || limits.HandlerTimeout() != 0 {
				t.Errorf("%s, %s: a command after -- has the limits %+v (%v)", mode, variable, limits, err)
			}
		}
	}
	for variable, command := range map[string][]string{"fprocess=program": nil, "stuck_timeout=1m": {"program"}} {
		cfg, err := FromCommand(command, []string{variable}, ModeStreaming)
		if limits := cfg.timeouts(); err != nil || limits.Silence.Value != 30*time.Second {
			t.Errorf("%s: the limits are %+v (%v)", variable, limits, err)
		}
	}
}
