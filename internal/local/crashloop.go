package local

import (
	"errors"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// recordCrashLoop is called when a process has ended by itself after runTime. One crash of a program that has been ready is
// no loop, because the restart usually repairs it. It must precede setExited, which publishes it.
func (p *Provider) recordCrashLoop(r *replica, err error, runTime time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	exit, exited := errors.AsType[*exitError](err)
	if !exited {
		exit = &exitError{}
	}
	wasReady := r.startTime > 0 || exit.succeeded
	failedToStart := !exit.served || !wasReady && !exit.clean
	crashedAgain := r.endedBadly && !exit.clean && runTime < restartBackoffResetTime
	r.endedBadly = failedToStart || !exit.clean
	r.crashLoop = function.CrashLoop{}
	if failedToStart || crashedAgain {
		r.crashLoop = function.NewCrashLoop(runTime, exit.served)
	}
}
