package watchdog

import (
	"strings"
	"testing"
	"time"
)

// podVariable gives the defaults of a pod, which are also those of DefaultConfig.
const podVariable = "KUBERNETES_SERVICE_HOST=192.0.2.1"

func TestStopTimes(t *testing.T) {
	const none, s = -1, time.Second
	for variables, want := range map[string]struct{ interval, signal time.Duration }{
		"":                                {s, 5 * s},
		"FLY_MACHINE_ID=1":                {s, 2500 * time.Millisecond},
		"NOMAD_ALLOC_ID=1":                {s, 2500 * time.Millisecond},
		"ECS_CONTAINER_METADATA_URI_V4=x": {s, 15 * s},
		"healthcheck_interval=150s":       {150 * s, 155 * s},
		"exec_timeout=0":                  {s, 5 * s},
		"exec_timeout=10m":                {s, none},
		"write_timeout=500ms":             {s / 2, none},
		"shutdown_timeout=30s":            {s, none},
		"mode=streaming":                  {s, none},
		podVariable:                       {5 * s, none},
	} {
		cfg, err := FromCommand([]string{"server"}, append(strings.Fields(variables), "PATH=/bin"), ModeHTTP)
		if err != nil {
			t.Fatal(err)
		}
		signal := time.Duration(none)
		if limit, ok := cfg.signalDelayLimit(); ok {
			signal = cfg.HealthcheckInterval + limit
		}
		if cfg.HealthcheckInterval != want.interval || signal != want.signal {
			t.Errorf("%q: the port closes after %s, and the signal comes after %s; want %+v", variables, cfg.HealthcheckInterval, signal, want)
		}
	}
	if got := DefaultConfig(ModeInproc).HealthcheckInterval; got != podHealthcheckInterval {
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
