package kube

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// obstacle is Kubernetes' own reason why a pod does not run, such as Unschedulable, and its
// explanation. It is empty if there is none.
type obstacle struct{ reason, message string }

// isNormal reports whether every pod that starts has this reason.
func (c obstacle) isNormal() bool {
	return c.reason == "" || c.reason == "ContainerCreating" || c.reason == "PodInitializing"
}

// podObstacle returns why the function's container does not run, and how its process ended last.
func podObstacle(status *corev1.PodStatus, container string) (why obstacle, lastExit string) {
	for _, c := range status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return obstacle{c.Reason, c.Message}, ""
		}
	}
	for _, c := range status.ContainerStatuses {
		if c.Name != container {
			continue
		}
		end := c.State.Terminated
		if end != nil {
			why = obstacle{end.Reason, end.Message}
		} else {
			end = c.LastTerminationState.Terminated
		}
		if end != nil {
			lastExit = exitText(end)
		}
		if c.State.Waiting != nil {
			why = obstacle{c.State.Waiting.Reason, c.State.Waiting.Message}
		}
	}
	if why.reason != "PodInitializing" {
		return why, lastExit
	}
	for _, c := range status.InitContainerStatuses {
		if w := c.State.Waiting; w != nil && !(obstacle{reason: w.Reason}).isNormal() {
			return obstacle{w.Reason, strings.TrimSuffix("init container "+c.Name+": "+w.Message, ": ")}, lastExit
		}
		if end := c.State.Terminated; end != nil && !isCompleted(&c) {
			return obstacle{end.Reason, fmt.Sprintf("init container %s: exit code %d", c.Name, end.ExitCode)}, lastExit
		}
	}
	return why, lastExit
}

func exitText(end *corev1.ContainerStateTerminated) string {
	return fmt.Sprintf("%s, exit code %d", end.Reason, end.ExitCode)
}

// text describes the obstacle, and how the process ended last if it has. Kubernetes often has no message.
func (c obstacle) text(lastExit string) string {
	text := strings.TrimSuffix(c.reason+": "+c.message, ": ")
	switch {
	case lastExit == "":
		return text
	case strings.HasPrefix(lastExit, text):
		return lastExit + "; see kubectl logs"
	}
	return text + "; last exit: " + lastExit + "; see kubectl logs"
}

// creationObstacle returns why a Deployment's pods cannot be created, for example because of a quota.
func creationObstacle(d *appsv1.Deployment) obstacle {
	for _, c := range d.Status.Conditions {
		if c.Type == appsv1.DeploymentReplicaFailure && c.Status == corev1.ConditionTrue {
			return obstacle{c.Reason, c.Message}
		}
	}
	return obstacle{}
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
		if why := (obstacle{p.info.Reason, p.info.Message}); !p.info.Ready && !p.info.Stopping && !why.isNormal() && !p.restartsAfterCrash() {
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
