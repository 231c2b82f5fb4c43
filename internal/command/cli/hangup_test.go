package cli

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyTheHangupOfAClosingTerminalStops(t *testing.T) {
	const closesAfter = time.Minute + 300*time.Millisecond
	for name, c := range map[string]struct {
		hangupAfter time.Duration
		stops       bool
	}{
		"kill -HUP in the terminal":          {10 * time.Second, false},
		"the shell passes it on, and exits":  {closesAfter - 100*time.Millisecond, true},
		"the terminal ends first":            {closesAfter + 100*time.Millisecond, true},
		"a slow shell passes it on":          {closesAfter + 2*time.Second, true},
		"kill -HUP after the user's log-out": {closesAfter + 10*time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				hangups := make(chan os.Signal, 1)
				time.AfterFunc(c.hangupAfter, func() { hangups <- syscall.SIGHUP })
				reloads := 0
				stops := reloadUntilTerminalCloses(hangups, func() bool { return time.Since(start) < closesAfter }, func() { reloads++ })
				if stops != c.stops || (reloads == 1) != (c.hangupAfter < closesAfter) {
					t.Errorf("stops: %v, after %d reloads", stops, reloads)
				}
			})
		})
	}
}
