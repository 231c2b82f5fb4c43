package local

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/child"
	"github.com/weir-run/weir/internal/local/restart"
)

// Package restart judges the exits of a replica. This file gives it the facts, and shows its verdicts.

// ReasonStartFailed is the function.Function.Reason of a Command that is at zero after a failed start.
const ReasonStartFailed = "StartFailed"

// handleExit completes an exit with what the process cannot know. It takes the lock itself.
func (p *Provider) handleExit(r *replica, uid string, exit child.Exit) child.Exit {
	sent := p.cfg.Uses()[r.def.Ref].Pods[r.name]
	p.mu.Lock()
	defer p.mu.Unlock()
	hasTakenRequest := sent.Attempts > 0 || sent.Running > 0 || sent.Light > 0
	if sent.UID == uid && hasTakenRequest {
		exit.Stage = max(exit.Stage, restart.Requested)
	} else if exit.Stage == restart.Listening && r.run.startTime > 0 {
		exit.Stage = restart.Ready
	}
	if exit.Killed {
		r.workload.describeForRoom()
		r.room.OnKill(exit.OOMCounted)
	}
	select {
	case <-r.reloaded: // restart.AwaitReload needs a later one
	default:
	}
	r.markUnreachable()
	if exit.MayConflict {
		p.limitReplicasAfterPortConflict(r)
	}
	if exit.AddressTaken {
		exit.Advice = p.addressConflictAdvice(r)
	}
	return exit
}

// judgeExit is called when a process has exited by itself. It takes the lock itself.
func (p *Provider) judgeExit(r *replica, history restart.History, exit child.Exit, runTime time.Duration) (restart.Verdict, restart.History) {
	p.mu.Lock()
	defer p.mu.Unlock()
	verdict, history := restart.Decide(history, restart.Exit{
		Stage:         exit.Stage,
		Ending:        exit.Ending,
		RunTime:       runTime,
		KilledByPause: r.room.KilledByPause(),
		CanFallBack:   p.canFallBack(r),
		IsCommand:     p.cfg.Command != nil,
	})
	if verdict.Worked {
		r.recordWorking()
	}
	switch {
	case verdict.Action == restart.TryOtherPorts:
	case exit.Ending == restart.Exposed:
		p.reportExposure(r, exit.Advice, verdict)
	case verdict.Action == restart.FallBack:
		r.workload.abandonVersion(exitFailure(r.name, exit.Describe(runTime)))
	default:
		p.reportExit(r, exit, runTime, verdict)
	}
	return verdict, history
}

func (p *Provider) reportExposure(r *replica, cause string, verdict restart.Verdict) {
	p.warn(r.def.Ref, "OpenWithoutKey", r.name+": "+cause)
	if verdict.Action == restart.FallBack {
		r.workload.abandonVersion(function.FailedVersion{Cause: "it is open without a key", Details: r.name + ": " + cause, Remedy: "Correct or undo the change."})
	}
	r.setExited(cause, &function.ProcessExit{Summary: cause})
}

// reportExit logs and publishes an exit after which the version stays.
func (p *Provider) reportExit(r *replica, exit child.Exit, runTime time.Duration, verdict restart.Verdict) {
	public := exit.Status + exit.AdviceSuffix()
	if exit.Stage == restart.NoProcess {
		public = "no process was started"
	}
	message := fmt.Sprintf("%s: %s after %s; the next one starts in %s", r.name, exit.Status, runTime.Round(time.Millisecond), verdict.Delay)
	if p.cfg.Command == nil { // otherwise the user has seen the output
		message += exit.AdviceSuffix() + child.OutputSuffix(exit.Output)
	}
	failure := ""
	if verdict.Action == restart.ScaleToZero {
		failure = "the command " + public
		message = failure + ". The next request starts it again"
	} else if verdict.Failing {
		failure = "BackOff (" + public + ")"
	}
	p.warn(r.def.Ref, "ReplicaEnded", message)
	if exit.Ending == restart.OOMKilled {
		r.workload.lastOOMKill = function.OOMKill{At: time.Now(), Pod: r.name, Local: true}
	}
	if verdict.Crashed {
		r.crashes = r.crashes.Add(time.Now(), exit.Status)
	}
	r.crashLoop = verdict.CrashLoop
	r.setExited(failure, exit.Describe(runTime))
}

func (r *replica) setExited(failure string, exit *function.ProcessExit) {
	r.backOff = true
	r.failure = failure
	r.exit = exit
	r.lastExit = exit.Summary + child.OutputSuffix(exit.Output)
	if w := r.workload; w.newVersion.pending && !r.isOutdated() {
		w.newVersion.failure = exitFailure(r.name, exit)
	}
	r.workload.publish()
}

// failedCommand is the last start after which a Command was scaled to zero.
type failedCommand struct {
	at    time.Time
	delay time.Duration
	// message and exit are for the status.
	message string
	exit    *function.ProcessExit
}

// scaleToZeroAfterFailure carries out restart.ScaleToZero. It takes the lock itself.
func (p *Provider) scaleToZeroAfterFailure(r *replica, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, now := r.workload, time.Now()
	if r.stopping || w.hasStartedReplica() {
		return
	}
	message := now.UTC().Format(time.RFC3339) + ": " + r.failure + child.OutputSuffix(r.exit.Output)
	w.failedCommand = failedCommand{at: now, delay: delay, message: message, exit: r.exit}
	w.resize(0)
}
