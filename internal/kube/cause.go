package kube

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// cause is Kubernetes' own reason why a pod does not run, such as Unschedulable, and its
// explanation. It is empty if there is none.
type cause struct{ reason, message string }

// isNormal reports whether every pod that starts has this reason.
func (c cause) isNormal() bool {
	return c.reason == "" || c.reason == "ContainerCreating" || c.reason == "PodInitializing"
}

// podCause returns why the function's container does not run, and how its process ended last.
func podCause(status *corev1.PodStatus, container string) (why cause, lastExit string) {
	for _, c := range status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return cause{c.Reason, c.Message}, ""
		}
	}
	for _, c := range status.ContainerStatuses {
		if c.Name != container {
			continue
		}
		end := c.State.Terminated
		if end != nil {
			why = cause{end.Reason, end.Message}
		} else {
			end = c.LastTerminationState.Terminated
		}
		if end != nil {
			lastExit = exitText(end)
		}
		if c.State.Waiting != nil {
			why = cause{c.State.Waiting.Reason, c.State.Waiting.Message}
		}
	}
	if why.reason != "PodInitializing" {
		return why, lastExit
	}
	for _, c := range status.InitContainerStatuses {
		if w := c.State.Waiting; w != nil && !(cause{reason: w.Reason}).isNormal() {
			return cause{w.Reason, strings.TrimSuffix("init container "+c.Name+": "+w.Message, ": ")}, lastExit
		}
		if end := c.State.Terminated; end != nil && !isCompleted(&c) {
			return cause{end.Reason, fmt.Sprintf("init container %s: exit code %d", c.Name, end.ExitCode)}, lastExit
		}
	}
	return why, lastExit
}

func exitText(end *corev1.ContainerStateTerminated) string {
	return fmt.Sprintf("%s, exit code %d", end.Reason, end.ExitCode)
}

// text describes the cause, and how the process ended last if it has. Kubernetes often has no message.
func (c cause) text(lastExit string) string {
	text := strings.TrimSuffix(c.reason+": "+c.message, ": ")
	switch {
	case lastExit == "":
		return text
	case strings.HasPrefix(lastExit, text):
		return lastExit + "; see kubectl logs"
	}
	return text + "; last exit: " + lastExit + "; see kubectl logs"
}

// creationCause returns why a Deployment's pods cannot be created, for example because of a quota.
func creationCause(d *appsv1.Deployment) cause {
	for _, c := range d.Status.Conditions {
		if c.Type == appsv1.DeploymentReplicaFailure && c.Status == corev1.ConditionTrue {
			return cause{c.Reason, c.Message}
		}
	}
	return cause{}
}

// updateStartNotice updates w.startNotice. It stays the same until all pods are ready, although
// Kubernetes reports several reasons in turn, such as ErrImagePull and ImagePullBackOff.
func (w *workload) updateStartNotice() {
	ready := !slices.ContainsFunc(w.pods, func(p *pod) bool { return !p.info.Ready && !p.info.Stopping })
	if w.replicas == 0 || ready && w.creation.reason == "" {
		w.startStage, w.startNotice = "", notice{}
		return
	}
	report := func(stage, message string) {
		if w.startStage != stage {
			w.startStage, w.startNotice = stage, notice{"NotStarted", message}
		}
	}
	for _, p := range w.pods {
		if why := (cause{p.info.Reason, p.info.Message}); !p.info.Ready && !p.info.Stopping && !why.isNormal() {
			stage := "container"
			if !p.scheduled {
				stage = "scheduling"
			}
			report(stage, "Pod "+p.info.Name+" does not start: "+why.text(p.info.LastExit))
			return
		}
	}
	if w.creation.reason != "" {
		report("creation", "Pods cannot be created: "+w.creation.text(""))
	}
}
