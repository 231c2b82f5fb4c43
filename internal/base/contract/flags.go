package contract

import (
	"strings"
	"sync/atomic"
)

// EnvRun is an environment variable that weir run sets for its fwatchdog, whose messages then name flags.
const EnvRun = "WEIR_RUN"

// RunFlags has the settings of fwatchdog and the labels for which weir run has a flag of their own.
var RunFlags = map[string]string{
	"mode": "--mode", "max_inflight": "--max-inflight", "exec_timeout": "--timeout", "ready_path": "--ready-path",
	"http_upstream_url": "--server-port", "weir/max": "--max-replicas", "weir/zero-after": "--idle", "handler_sleep": "--sleep",
	"light_requests": "--light-requests", "fair_queue": "--fair-queue",
}

var usesFlags atomic.Bool

// UseFlags says whether the user of this process sets everything with the flags of weir run. Like a language, that
// holds for all its messages.
func UseFlags(on bool) { usesFlags.Store(on) }

// SettingName returns a setting of fwatchdog or a label as the user of this process writes it. It is only for messages.
func SettingName(setting string) string {
	switch {
	case !usesFlags.Load():
		return setting
	case RunFlags[setting] != "":
		return RunFlags[setting]
	case strings.HasPrefix(setting, "weir/"):
		return "--label " + setting
	}
	return "--env " + setting
}
