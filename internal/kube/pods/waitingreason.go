package pods

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// WaitingReason is Kubernetes' own reason why a pod does not run, such as Unschedulable, and its
// explanation. It is empty if there is none.
type WaitingReason struct{ Reason, Message string }

// IsNormalStartup reports whether every pod that starts has this reason.
func (c WaitingReason) IsNormalStartup() bool {
	return c.Reason == "" || c.Reason == "ContainerCreating" || c.Reason == "PodInitializing"
}

// waitingReasonOf returns why the function's container does not run, and how its process ended last.
func waitingReasonOf(status *corev1.PodStatus, container string) (why WaitingReason, lastExit string) {
	for _, c := range status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return WaitingReason{c.Reason, c.Message}, ""
		}
	}
	for _, c := range status.ContainerStatuses {
		if c.Name != container {
			continue
		}
		end := c.State.Terminated
		if end != nil {
			why = WaitingReason{end.Reason, end.Message}
		} else {
			end = c.LastTerminationState.Terminated
		}
		if end != nil {
			lastExit = exitText(end)
		}
		if c.State.Waiting != nil {
			why = WaitingReason{c.State.Waiting.Reason, c.State.Waiting.Message}
		}
	}
	if why.Reason != "PodInitializing" {
		return why, lastExit
	}
	for _, c := range status.InitContainerStatuses {
		if w := c.State.Waiting; w != nil && !(WaitingReason{Reason: w.Reason}).IsNormalStartup() {
			return WaitingReason{w.Reason, strings.TrimSuffix("init container "+c.Name+": "+w.Message, ": ")}, lastExit
		}
		if end := c.State.Terminated; end != nil && !isCompleted(&c) {
			return WaitingReason{end.Reason, fmt.Sprintf("init container %s: exit code %d", c.Name, end.ExitCode)}, lastExit
		}
	}
	return why, lastExit
}

func exitText(end *corev1.ContainerStateTerminated) string {
	return fmt.Sprintf("%s, exit code %d", end.Reason, end.ExitCode)
}

// Text describes the reason, and how the process ended last if it has. Kubernetes often has no message.
func (c WaitingReason) Text(lastExit string) string {
	text := strings.TrimSuffix(c.Reason+": "+c.Message, ": ")
	switch {
	case lastExit == "":
		return text
	case strings.HasPrefix(lastExit, text):
		return lastExit + "; see kubectl logs"
	}
	return text + "; last exit: " + lastExit + "; see kubectl logs"
}
