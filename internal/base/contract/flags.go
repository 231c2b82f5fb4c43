package contract

import (
	"strings"
	"sync/atomic"
	"time"
)

// EnvStartedByWeirRun is an environment variable that weir run sets for its fwatchdog, whose messages then name flags.
const EnvStartedByWeirRun = "WEIR_RUN"

// RunShutdownTimeout is the shutdown_timeout that weir run sets by itself. It does not say that a container has that much time.
const RunShutdownTimeout = time.Hour

// RunFlagBySetting has the settings of fwatchdog and the labels for which weir run has a flag of their own.
var RunFlagBySetting = map[string]string{
	"mode": "--mode", "max_inflight": "--max-inflight", "exec_timeout": "--timeout", "ready_path": "--ready-path",
	"http_upstream_url": "--server-port", "weir/max": "--max-replicas", "weir/zero-after": "--idle", "handler_sleep": "--sleep",
	"light_requests": "--light-requests", "fair_queue": "--fair-queue", "weir/keys": "--keys", "weir/sessions": "--sessions",
	"weir/awake": "--awake", "weir/page": "--page",
}

var flagNamesInMessages atomic.Bool

// UseFlagNamesInMessages says whether the user of this process sets everything with the flags of weir run. Like a language, that
// holds for all its messages.
func UseFlagNamesInMessages(on bool) { flagNamesInMessages.Store(on) }

// SettingName returns a setting of fwatchdog or a label as the user of this process writes it. It is only for messages.
func SettingName(setting string) string {
	switch {
	case !flagNamesInMessages.Load():
		return setting
	case RunFlagBySetting[setting] != "":
		return RunFlagBySetting[setting]
	case strings.HasPrefix(setting, "weir/"):
		return "--label " + setting
	}
	return "--env " + setting
}
