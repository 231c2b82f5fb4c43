package kube

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// exitAfterKill is the exit code of a process that SIGKILL has ended.
const exitAfterKill = 137

// failedEnd is the last end of a container that was neither a regular stop nor an OOMKill.
type failedEnd struct {
	at   time.Time
	text string
}

func failedEndOf(c *corev1.ContainerStatus) failedEnd {
	end := c.State.Terminated
	if end == nil {
		end = c.LastTerminationState.Terminated
	}
	if end == nil || end.ExitCode == 0 || end.ExitCode == exitAfterTerm || end.Reason == "OOMKilled" {
		return failedEnd{}
	}
	text := exitText(end)
	if end.ExitCode == exitAfterKill { // a runtime can miss the kernel's event
		text += ": SIGKILL, possibly an OOM kill"
	}
	return failedEnd{end.FinishedAt.UTC(), text}
}

// restartsAfterCrash reports whether the pod only waits for the next start of a container that has served.
func (p *pod) restartsAfterCrash() bool {
	return p.info.Crashes.Count > 0 && (p.info.Reason == "CrashLoopBackOff" || p.info.Reason == "Error")
}

// countCrashes takes over what earlier versions of the pod have shown. old may be nil. Kubernetes does not say whether a
// container was ready before it ended, so a crash is only known if this instance has seen the pod ready.
func (p *pod) countCrashes(old *pod) {
	p.wasReady = p.info.Ready
	if old == nil || old.uid != p.uid {
		return
	}
	p.wasReady, p.info.Crashes = p.wasReady || old.wasReady, old.info.Crashes
	for i := range min(len(p.containers), len(old.containers)) {
		if c := &p.containers[i]; c.name == old.container && old.wasReady && !p.info.Stopping && c.failedEnd.at.After(old.containers[i].failedEnd.at) {
			p.info.Crashes = p.info.Crashes.Add(c.failedEnd.at, c.failedEnd.text)
		}
	}
}
