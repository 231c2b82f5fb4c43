package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/base/function"
)

// exitCodeSIGKILL is the exit code of a process that SIGKILL has ended.
const exitCodeSIGKILL = 137

// crash is the last end of a container that was neither a regular stop nor an OOMKill.
type crash struct {
	at   time.Time
	text string
}

func lastCrashOf(c *corev1.ContainerStatus) crash {
	end := c.State.Terminated
	if end == nil {
		end = c.LastTerminationState.Terminated
	}
	if end == nil || end.ExitCode == 0 || end.ExitCode == exitCodeSIGTERM || end.Reason == "OOMKilled" {
		return crash{}
	}
	text := exitText(end)
	if end.ExitCode == exitCodeSIGKILL { // a runtime can miss the kernel's event
		text += ": SIGKILL, possibly an OOM kill"
	}
	return crash{end.FinishedAt.UTC(), text}
}

// crashLoopOf describes a container that has failed soon after a restart. Kubernetes does not say whether it was ready.
func crashLoopOf(c *corev1.ContainerStatus) function.CrashLoop {
	end := c.State.Terminated
	earlierEnds := c.RestartCount
	if end == nil {
		end = c.LastTerminationState.Terminated
		if c.State.Running != nil {
			earlierEnds-- // the last restart has followed end itself
		}
	}
	if end == nil || end.ExitCode == 0 || earlierEnds < 1 {
		return function.CrashLoop{}
	}
	ran := end.FinishedAt.Sub(end.StartedAt.Time)
	if ran >= crashLoopResetTime {
		return function.CrashLoop{}
	}
	return function.NewCrashLoop(ran, true)
}

// RestartsAfterCrash reports whether the pod only waits for the next start of a container that has served.
func (p *Pod) RestartsAfterCrash() bool {
	return p.Info.Crashes.Count > 0 && (p.Info.Reason == "CrashLoopBackOff" || p.Info.Reason == "Error")
}

// WasReady reports whether this instance has ever seen the pod ready.
func (p *Pod) WasReady() bool { return p.wasReady }

// CountCrashes takes over what earlier versions of the pod have shown. Kubernetes does not say whether a
// container was ready before it ended, so a crash is only known if this instance has seen the pod ready.
func (p *Pod) CountCrashes(old *Pod) {
	if old.UID != p.UID {
		return
	}
	p.wasReady, p.Info.Crashes = p.wasReady || old.wasReady, old.Info.Crashes
	for i := range min(len(p.containers), len(old.containers)) {
		if c := &p.containers[i]; c.name == old.container && old.wasReady && !p.Info.Stopping && c.lastCrash.at.After(old.containers[i].lastCrash.at) {
			p.Info.Crashes = p.Info.Crashes.Add(c.lastCrash.at, c.lastCrash.text)
		}
	}
}
