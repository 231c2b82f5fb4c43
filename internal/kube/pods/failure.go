package pods

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// crashLoopResetTime is how long the kubelet remembers a crash when it delays restarts.
const crashLoopResetTime = 10 * time.Minute

// podFailure returns function.Pod.Failure for a container, and for the init containers that
// it waits for. Kubernetes' messages are left out, because they may have names that clients must not see.
func podFailure(status *corev1.PodStatus, container string) string {
	for _, c := range slices.Concat(status.ContainerStatuses, status.InitContainerStatuses) {
		if c.Name != container {
			continue
		}
		if w := c.State.Waiting; w == nil || w.Reason != "PodInitializing" {
			return containerFailure(&c)
		}
		break
	}
	for _, c := range status.InitContainerStatuses {
		if failure := containerFailure(&c); failure != "" && !isCompleted(&c) {
			return failure
		}
	}
	return ""
}

func isCompleted(c *corev1.ContainerStatus) bool {
	return c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
}

// containerFailure returns why a container cannot be created, or how it ended if it has crashed twice. The
// kubelet restarts it at once after the first crash, and after 10 s to 5 min from then on. During that
// delay it may report the container as waiting or as terminated.
func containerFailure(c *corev1.ContainerStatus) string {
	crashLoop := func(end *corev1.ContainerStateTerminated) string { return "CrashLoopBackOff (" + exitText(end) + ")" }
	last := c.LastTerminationState.Terminated
	restarted := c.RestartCount > 0 && last != nil
	if end := c.State.Terminated; end != nil && restarted && end.FinishedAt.Sub(last.FinishedAt.Time) < crashLoopResetTime {
		return crashLoop(end)
	}
	w := c.State.Waiting
	if w == nil {
		return ""
	}
	switch w.Reason {
	case "CrashLoopBackOff", "RunContainerError":
		if restarted {
			return crashLoop(last)
		}
	case "ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName":
		// The kubelet's own rate limit says nothing about the image.
		if !strings.Contains(w.Message, "pull QPS exceeded") {
			return w.Reason
		}
	case "CreateContainerConfigError":
		// A Secret, ConfigMap or key is missing, or the user is forbidden, unless the kubelet has not read them yet.
		if !strings.Contains(w.Message, "failed to sync") {
			return w.Reason
		}
	}
	return ""
}

// sidecarFailure returns the failure of another container that keeps requests from the application. A
// fwatchdog gets them although a sidecar without a probe fails, and its handler may still be starting.
func (all Containers) sidecarFailure(application *container) string {
	for i := range all {
		if c := &all[i]; c.failure != "" && (c.hasProbe || application.ready && !application.hasSettings) {
			return c.failure
		}
	}
	return ""
}
