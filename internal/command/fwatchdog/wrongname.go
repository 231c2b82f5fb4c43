package fwatchdog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/watchdog"
)

// weirCommands are the commands of cmd/weir.
var weirCommands = []string{"build", "calls", "completion", "generate", "help", "inject", "key", "logs", "new", "run", "scale", "status", "up", "version", "wake"}

const wrongProgramText = `This program is fwatchdog, not weir: Go gives it that name when it installs %s
without /cmd/... at the end. In a checkout, "make build" puts weir and fwatchdog into bin/.
To install them from a published module, run:

  %s
`

// explainWrongProgram says how to install weir if the user takes this program for it, and reports whether
// it did. With a handler, fwatchdog works under any name.
func explainWrongProgram(version, commit string, defaultMode watchdog.Mode) bool {
	if filepath.Base(os.Args[0]) != "weir" {
		return false
	}
	weirCommand := len(os.Args) > 1 && slices.Contains(weirCommands, os.Args[1])
	if !weirCommand && (hasCommand() || !lacksHandler(defaultMode)) {
		return false
	}
	fmt.Fprintf(os.Stderr, wrongProgramText, buildinfo.Module, buildinfo.InstallCommand(version, commit))
	return true
}

// lacksHandler reports whether the environment names neither a program nor a server.
func lacksHandler(defaultMode watchdog.Mode) bool {
	_, err := watchdog.FromEnv(os.Environ(), defaultMode)
	joined, ok := err.(interface{ Unwrap() []error })
	return ok && slices.ContainsFunc(joined.Unwrap(), func(err error) bool {
		e, ok := errors.AsType[*watchdog.ConfigError](err)
		return ok && e.Value == "" && (e.Name == "function_process" || e.Name == "upstream_url")
	})
}
