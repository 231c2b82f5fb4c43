package cli

import (
	"os"
	"time"

	"github.com/weir-run/weir/internal/host/process"
)

const (
	// terminalCheckInterval is how often weir checks that it still has its terminal.
	terminalCheckInterval = time.Second
	// hangupWindow is how far apart a terminal's end and its HUP may be. Either can come first.
	hangupWindow = 2 * terminalCheckInterval
)

// usesTerminal is false under nohup, which sends the output to a file. That also holds behind a parent such as npm, whose
// children do not ignore HUP. The input alone says nothing, because the nohup of macOS leaves it on the terminal.
func usesTerminal() bool {
	if !process.HasTerminal() {
		return false
	}
	if isTerminal(os.Stdout) || isTerminal(os.Stderr) {
		return true
	}
	output, err := os.Stdout.Stat()
	isPiped := err == nil && output.Mode()&os.ModeNamedPipe != 0 // as to tee
	return isPiped && isTerminal(os.Stdin)
}

// reloadUntilTerminalCloses calls reload for each HUP, and returns true at the one that comes with the terminal's end.
// It returns false if the terminal has ended without one, as after disown: all later ones then ask for a reload.
func reloadUntilTerminalCloses(hangups <-chan os.Signal, hasTerminal func() bool, reload func()) (hungUp bool) {
	check := time.NewTicker(terminalCheckInterval)
	defer check.Stop()
	var lastHangup time.Time
	for hasTerminal() {
		select {
		case <-check.C:
		case <-hangups:
			if !hasTerminal() {
				return true
			}
			lastHangup = time.Now()
			reload()
		}
	}
	if time.Since(lastHangup) < hangupWindow {
		return true
	}
	select {
	case <-hangups:
		return true
	case <-time.After(hangupWindow):
		return false
	}
}
