package pods

import (
	"cmp"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/base/order"
)

// maxPreparationTime is how long after it has got its node a pod may wait for its images and init containers, or restart,
// before the time of a startup probe begins to count. Kubernetes has no such limit, but weir must give up on a broken pod.
const maxPreparationTime = time.Hour

// startupDeadline returns function.Pod.StartupDeadline. A probe that has passed keeps its time, because the
// pod becomes ready only later.
func startupDeadline(p *corev1.Pod) (deadline time.Time) {
	if p.Spec.NodeName == "" || IsReady(p) {
		return time.Time{}
	}
	for _, c := range longRunningContainers(&p.Spec) {
		if c.StartupProbe != nil {
			deadline = order.Latest(deadline, probingBegins(p, c.Name).Add(timeAllowedBy(c.StartupProbe)))
		}
	}
	return deadline
}

// probingBegins returns from when the time of a container's startup probe counts.
func probingBegins(p *corev1.Pod, container string) time.Time {
	scheduled := order.Latest(p.CreationTimestamp.Time, conditionOf(p, corev1.PodScheduled).LastTransitionTime.Time)
	latest := scheduled.Add(maxPreparationTime)
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if s.Name != container || s.State.Running == nil {
			continue
		}
		if started := s.State.Running.StartedAt.Time; s.RestartCount == 0 || started.Before(latest) {
			return started
		}
	}
	return latest
}

// timeAllowedBy returns how long a container may run until the kubelet ends it for its startup probe. The first check can
// be a period late, and a check that outlasts its period delays the next.
func timeAllowedBy(probe *corev1.Probe) time.Duration {
	checks := int64(cmp.Or(probe.FailureThreshold, 3)) + 1
	interval := int64(max(cmp.Or(probe.PeriodSeconds, 10), probe.TimeoutSeconds))
	seconds := int64(probe.InitialDelaySeconds) + checks*interval
	return time.Duration(min(seconds, math.MaxInt32)) * time.Second
}
