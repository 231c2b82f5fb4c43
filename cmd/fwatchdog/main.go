// Command fwatchdog is the entrypoint of a function's container. It is configured by
// environment variables: see docs/reference/fwatchdog-settings.md. Arguments after -- are the handler's command.
package main

import (
	"github.com/weir-run/weir/internal/command/fwatchdog"
	"github.com/weir-run/weir/watchdog"
)

var version, commit, defaultMode = "dev", "unknown", string(watchdog.ModeStreaming) // set at link time

func main() { fwatchdog.Main(version, commit, defaultMode) }
