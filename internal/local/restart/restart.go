// Package restart decides what follows when a replica's process ends or does not get ready: when the next one starts,
// and whether its version is given up. It has no clock, lock or I/O.
//
// [Decide] judges an exit by the [Stage] that the process has reached, its [Ending], and the [History] of those before it.
// A [Trial] judges a new version whose process runs on, and a [Fallback] knows what to start in its place.
// A [Pause] keeps a program that cannot start from displacing others.
package restart

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// The delay before the next process doubles from minDelay to maxDelay.
	minDelay = time.Second
	maxDelay = 30 * time.Second
	// delayAfterServing follows a process that has served a request, because the next one probably will too. That it had
	// requests is not enough: a server that exits at each one would use up the attempts of asynchronous calls.
	delayAfterServing = 100 * time.Millisecond
	// failingDelay is the delay after the third exit in a row. From then on the replica is failing.
	failingDelay = 4 * minDelay
	// maxPortAttempts limits the starts in a row that end with LostPort.
	maxPortAttempts = 3
	// LongRun is how long a process must run to reset the delay. If it was ready, its version then counts as working.
	LongRun = time.Minute
)

// Stage is how far a process has got. Each stage includes those before it.
type Stage uint8

const (
	NoProcess Stage = iota // weir could not start fwatchdog
	Starting               // the server has not listened
	Listening              // this proves little: gunicorn opens its port before it loads the application
	Ready                  // the gateway has found it ready
	Requested              // it has taken a request, whatever became of that
	Served                 // it has answered a request without a failure
)

// Ending is how a process has ended.
type Ending uint8

const (
	Crashed   Ending = iota
	Clean            // with exit code 0
	OOMKilled        // by the kernel, for lack of memory
	LostPort         // before fwatchdog had opened its ports: another program may have taken one
	Exposed          // weir has stopped it, because it was open to the network without a key
)

// Exit is the end of a process whose replica should run on.
type Exit struct {
	Stage   Stage
	Ending  Ending
	RunTime time.Duration
	// KilledByPause: it got too little memory only because of its Pause, so the program may have been repaired.
	KilledByPause bool
	// CanFallBack: the function has another version to start, and nothing serves in the meantime.
	CanFallBack bool
	// IsCommand: it is the command of weir run, which the user watches.
	IsCommand bool
}

// History is what matters of a replica's earlier processes. The zero value is for its first.
type History struct {
	delay      time.Duration
	lostPorts  int
	endedBadly bool
}

// Action is what follows an exit.
type Action uint8

const (
	// Restart starts the next process after the delay.
	Restart Action = iota
	// TryOtherPorts starts it at once, and tells nobody.
	TryOtherPorts
	// FallBack gives up the version.
	FallBack
	// AwaitReload starts none until the stack file is read again, because each would open its port again.
	AwaitReload
	// ScaleToZero leaves the next start to a request after the delay. That tries the user's correction at once, and
	// the terminal does not fill with the same error.
	ScaleToZero
)

// Verdict is the result of Decide.
type Verdict struct {
	Action Action
	Delay  time.Duration
	// Worked: weir may later fall back to this version.
	Worked bool
	// Failing: requests fail during the delay, instead of waiting.
	Failing bool
	// Crashed: the exit counts among the crashes of a program that has started.
	Crashed   bool
	CrashLoop function.CrashLoop
}

// Decide returns what follows an exit, and the history for the next one.
func Decide(h History, exit Exit) (Verdict, History) {
	if exit.Ending == LostPort && h.lostPorts+1 < maxPortAttempts {
		h.lostPorts++
		return Verdict{Action: TryOtherPorts}, h
	}
	h.lostPorts = 0
	if exit.Ending == Exposed {
		if exit.CanFallBack {
			return Verdict{Action: FallBack}, h
		}
		return Verdict{Action: AwaitReload, Failing: true}, h
	}

	v := Verdict{Delay: nextDelay(h.delay, exit), Worked: exit.hasWorked()}
	v.Failing = v.Delay >= failingDelay
	isHopeless := !v.Worked && (v.Failing || exit.hasFailedSlowly())
	switch {
	case isHopeless && exit.CanFallBack:
		return Verdict{Action: FallBack}, h
	case exit.IsCommand && exit.Stage == Starting:
		v.Action = ScaleToZero
		v.Failing = true
	}

	isClean := exit.Ending == Clean
	v.Crashed = exit.Stage >= Listening && !isClean && exit.Ending != OOMKilled
	// One crash of a program that has been ready is no loop, because the restart usually repairs it.
	crashedAgain := h.endedBadly && !isClean && exit.RunTime < LongRun
	if exit.isFailedStart() || crashedAgain {
		v.CrashLoop = function.NewCrashLoop(exit.RunTime, exit.Stage >= Listening)
	}
	return v, History{delay: v.Delay, endedBadly: exit.isFailedStart() || !isClean}
}

func nextDelay(last time.Duration, exit Exit) time.Duration {
	switch {
	case exit.Stage == Served:
		return delayAfterServing
	case exit.KilledByPause, exit.RunTime >= LongRun:
		return minDelay
	}
	return min(max(2*last, minDelay), maxDelay)
}

// hasWorked counts any request: a client may be able to crash the program, and must not bring back a version that lacks a login.
func (e Exit) hasWorked() bool {
	ranLong := e.Stage == Ready && e.RunTime >= LongRun
	return e.Stage >= Requested || ranLong
}

// hasFailedSlowly leaves out an OOM kill, after which the next attempt may get more memory.
func (e Exit) hasFailedSlowly() bool {
	return e.Stage < Ready && e.Ending != OOMKilled && e.RunTime >= retryTime
}

func (e Exit) isFailedStart() bool {
	if e.Ending == Clean {
		return e.Stage < Listening
	}
	return e.Stage < Ready
}

const (
	// commandLoopWindow is how soon after ScaleToZero another start means that calls keep the command starting.
	commandLoopWindow = 2 * time.Second
	// maxCommandDelay limits how long callers then get the last error, although the user may have corrected it.
	maxCommandDelay = 8 * time.Second
)

// HistoryAfterZero returns the history of a replica that starts a time after a ScaleToZero with that delay.
func HistoryAfterZero(delay, after time.Duration) History {
	if after > commandLoopWindow {
		return History{}
	}
	return History{delay: min(delay, maxCommandDelay/2)}
}
