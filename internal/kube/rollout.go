package kube

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
)

// At zero, Kubernetes drops the old pods of a rollout and reports it as successful. The next start would have
// only the new version, which may not work.
const rolloutText = "its rollout is incomplete, and only the new version would start from zero; " +
	"this ends with the rollout, so if that is stuck, see kubectl rollout status, and fix it or roll it back"

// deploymentRollsOut reports whether a Deployment has old pods, or new ones that have never all been available.
func deploymentRollsOut(d *appsv1.Deployment, replicas int) bool {
	// Scaling does not change this condition. Nor, reliably, does a rollout that begins by removing all pods.
	completed := d.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType && slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DeploymentCondition) bool {
		return c.Type == appsv1.DeploymentProgressing && c.Reason == "NewReplicaSetAvailable"
	})
	return d.Status.UpdatedReplicas < d.Status.Replicas || !completed && int(d.Status.AvailableReplicas) < replicas
}

// statefulSetRollsOut is deploymentRollsOut for a StatefulSet.
func statefulSetRollsOut(s *appsv1.StatefulSet, replicas int) bool {
	completed := s.Status.CurrentRevision == s.Status.UpdateRevision
	return !completed && (s.Status.UpdatedReplicas < s.Status.Replicas || int(s.Status.AvailableReplicas) < replicas)
}

// rolloutGap returns rolloutText if it applies. A change that the controller has not seen may be a rollout.
func (w *workload) rolloutGap() string {
	if w.replicas > 0 && (w.rollsOut || !w.seen) {
		return rolloutText
	}
	return ""
}
