package process

import (
	"os"
	"syscall"
	"time"
)

// relayTime is how long a parent may take to pass a signal on. A person who reads a message and then presses
// Ctrl-C again takes longer.
const relayTime = 500 * time.Millisecond

// startedInForeground is needed because the shell takes the terminal back as soon as the job's first process has ended.
var startedInForeground = isForegroundJob()

// AwaitSecondSignal is called after the first stop signal, and returns when a further one asks to force the stop.
// A terminal signals all processes of its foreground job, and a parent such as npm passes its own signal on. In such a job,
// the signals of the first half second therefore count as one. HUP never forces: a closed terminal can send it twice.
func AwaitSecondSignal(signals <-chan os.Signal) {
	first := time.Now()
	mayBeRelayed := startedInForeground || isForegroundJob()
	for s := range signals {
		isRelayed := mayBeRelayed && time.Since(first) < relayTime
		if s != syscall.SIGHUP && !isRelayed {
			return
		}
	}
}
