package manifest

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/settings"
)

// TestGracePeriodCoversBothWatchdogs: otherwise weir would warn of a Deployment that it has written.
func TestGracePeriodCoversBothWatchdogs(t *testing.T) {
	for env, want := range map[string]int64{
		"":                 60,
		"write_timeout=2m": 240, // of-watchdog pauses as long
		"write_timeout=2m healthcheck_interval=5s": 130,
		"kill_grace=1m":                    95,
		"WATCHDOG_WRITE_TIMEOUT=2m":        130,
		"write_timeout=2m kill_grace=soon": 240,
	} {
		if got := terminationGracePeriod(settings.ParseEnviron(strings.Fields(env))); got != want {
			t.Errorf("with %q the grace period is %d s, want %d s", env, got, want)
		}
	}
}
