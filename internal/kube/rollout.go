package kube

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// defaultProgressDeadline is Kubernetes' default for a Deployment.
	defaultProgressDeadline = 10 * time.Minute
	// statefulSetProgressDeadline is as long as the wait of a wake-up, because its owner has no setting to raise it.
	statefulSetProgressDeadline = time.Hour
	// overdueReason is also the name that Kubernetes has for a rollout without progress.
	overdueReason = "ProgressDeadlineExceeded"
)

// At zero, Kubernetes drops the old pods of a rollout and reports it as successful. The next start would have
// only the new version, which may not work.
var incompleteRolloutBlocker = function.ScaleToZeroBlocker{
	Cause:  "its rollout is incomplete, and only the new version would start from zero",
	Remedy: "this ends with the rollout, so if that is stuck, see kubectl rollout status, and fix it or roll it back",
}

// isDeploymentRollingOut reports whether a Deployment has old pods, or new ones that have never all been available.
func isDeploymentRollingOut(d *appsv1.Deployment, replicas int) bool {
	// Scaling does not change this condition. Nor, reliably, does a rollout that begins by removing all pods.
	completed := d.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType && slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DeploymentCondition) bool {
		return c.Type == appsv1.DeploymentProgressing && c.Reason == "NewReplicaSetAvailable"
	})
	return d.Status.UpdatedReplicas < d.Status.Replicas || !completed && int(d.Status.AvailableReplicas) < replicas
}

// isStatefulSetRollingOut is isDeploymentRollingOut for a StatefulSet.
func isStatefulSetRollingOut(s *appsv1.StatefulSet, replicas int) bool {
	completed := s.Status.CurrentRevision == s.Status.UpdateRevision
	return !completed && (s.Status.UpdatedReplicas < s.Status.Replicas || int(s.Status.AvailableReplicas) < replicas)
}

// rolloutBlocker returns incompleteRolloutBlocker if it applies. A change that the controller has not seen may be a rollout.
func (w *workload) rolloutBlocker() function.ScaleToZeroBlocker {
	if w.replicas == 0 {
		return function.ScaleToZeroBlocker{}
	}
	if !w.generationObserved || w.rolloutNeedsPods() {
		return incompleteRolloutBlocker
	}
	return function.ScaleToZeroBlocker{}
}

// rolloutNeedsPods reports whether zero would lose an old version that may be good, or the trial of a new one.
func (w *workload) rolloutNeedsPods() bool {
	if !w.rollingOut {
		return false
	}
	live := slices.DeleteFunc(slices.Clone(w.pods), func(p *pod) bool { return p.Info.Stopping })
	// With Recreate, rollingOut is also set by each wake-up and each eviction.
	recreates := w.kind == kindDeployments && w.rollingUpdate == nil
	switch {
	case len(live) == 0:
		return w.hasOldPods || w.creationFailure.Reason == ""
	case w.hasOldPods:
		return slices.ContainsFunc(live, func(p *pod) bool { return p.WasReady() || p.Info.Failure == "" })
	case recreates && w.newRevision == "" && w.untriedRevision == "":
		return false
	}
	return slices.ContainsFunc(live, func(p *pod) bool { return !p.WasReady() && !p.overdue && p.Info.Failure == "" })
}

func progressDeadlineOf(d *appsv1.Deployment) time.Duration {
	if seconds := d.Spec.ProgressDeadlineSeconds; seconds != nil {
		return time.Duration(*seconds) * time.Second
	}
	return defaultProgressDeadline
}

// markOverduePods sets pod.overdue, and reports whether that has changed any. The Deployment's own condition would not do,
// because each added replica begins its deadline anew.
//
// While no pod serves, a startup probe can allow more time. Giving up would then only delete a pod that may be healthy,
// whereas beside an old version it lets that one follow the load.
func (w *workload) markOverduePods(now time.Time) (changed bool) {
	anyServes := slices.ContainsFunc(w.pods, (*pod).serves)
	for _, p := range w.pods {
		isLate := !p.WasReady() && !p.Info.Created.IsZero() && now.Sub(p.Info.Created) >= w.progressDeadline
		mayStillStart := !anyServes && now.Before(p.Info.StartupDeadline)
		overdue := isLate && !mayStillStart
		changed = changed || overdue != p.overdue
		p.overdue = overdue
	}
	return changed
}

// republishWithOverduePods publishes the functions again whose pods have become overdue, because no watch tells that.
func (c *objectCache) republishWithOverduePods() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespaces {
		for key, w := range ns.workloads {
			if w.markOverduePods(time.Now()) {
				c.publishFunction(ns, key.name)
			}
		}
	}
}
