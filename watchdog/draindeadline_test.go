package watchdog

import (
	"strings"
	"testing"
	"time"
)

func TestCallDrainTime(t *testing.T) {
	for _, test := range []struct {
		env         string
		grace, want time.Duration // in seconds
		limit       string
	}{
		{"", 0, 35, ""},
		{"", 30, 25, "grace_period"},
		{"", 600, 595, "grace_period"},
		{"kill_grace=60s", 95, 35, "grace_period"},
		{"kill_grace=60s", 30, 15, "grace_period"},
		{"shutdown_timeout=10s", 0, 15, "shutdown_timeout"},
		{"shutdown_timeout=30s", 600, 35, "shutdown_timeout"},
		{"shutdown_timeout=10m", 60, 55, "grace_period"},
	} {
		cfg, err := FromCommand([]string{"server"}, append(strings.Fields(test.env), podVariable), ModeHTTP)
		if err != nil {
			t.Fatal(err)
		}
		if got, limit := cfg.callDrainTime(test.grace * time.Second); got != test.want*time.Second || limit != test.limit {
			t.Errorf("%q with a grace period of %d s: %s by %q", test.env, test.grace, got, limit)
		}
	}
}
