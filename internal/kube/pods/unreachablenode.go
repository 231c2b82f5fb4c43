package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// weir may not read Nodes, so it recognizes an unreachable one by the status of its pods.

// IsNodeUnreachable reports whether the status of a scheduled pod is not from its kubelet, without which the pod
// cannot end. On a lost node, Kubernetes withdraws the condition Ready and leaves those that it follows from.
// A kubelet would give a reason. The status of a pod that was not ready before does not change.
func IsNodeUnreachable(p *corev1.Pod) bool {
	if p.Spec.NodeName == "" || IsReady(p) {
		return false
	}
	return len(p.Status.ContainerStatuses) == 0 || hasCondition(p, corev1.ContainersReady) && conditionOf(p, corev1.PodReady).Reason == ""
}

// UnreachableNode names the node of a pod if IsNodeUnreachable, and is zero otherwise.
type UnreachableNode struct {
	Name string
	// UnreportedSince is when the pod got its node, if that has never reported on it.
	UnreportedSince time.Time
}

func unreachableNodeOf(p *corev1.Pod) (s UnreachableNode) {
	if !IsNodeUnreachable(p) {
		return s
	}
	s.Name = p.Spec.NodeName
	if len(p.Status.ContainerStatuses) == 0 {
		s.UnreportedSince = p.CreationTimestamp.Time
		if scheduled := conditionOf(p, corev1.PodScheduled).LastTransitionTime; scheduled.After(s.UnreportedSince) {
			s.UnreportedSince = scheduled.Time
		}
	}
	return s
}
