package kube

import (
	"cmp"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

const noServiceText = "no Service for requests selects its pods and it has never been called through the gateway, so nothing might start it again; " +
	"add a Service, or, if all its callers use the gateway, call it once or set weir/service to none"

const deletesClaimsText = "Kubernetes would delete its volumes with its pods; set persistentVolumeClaimRetentionPolicy.whenScaled to Retain"

// deletesClaims reports whether scaling a StatefulSet down deletes the data of the removed pods.
func deletesClaims(s *appsv1.StatefulSet) bool {
	policy := s.Spec.PersistentVolumeClaimRetentionPolicy
	return len(s.Spec.VolumeClaimTemplates) > 0 && policy != nil && policy.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
}

// keepReason returns the KeepReason of a function.
func (v *view) keepReason(w *workload) string {
	if w.details.deletesClaims {
		return deletesClaimsText
	}
	if reason := cmp.Or(w.hpaConflict(), v.serviceGap(w)); reason != "" {
		return reason
	}
	if w.lacksService() && !w.called {
		return noServiceText
	}
	return cmp.Or(v.staleGap(w), w.rolloutGap(), w.startBlocker())
}

// hasService reports whether callers of a Service can start the function. A Service that only has ports for
// metrics or health checks counts only if the function names it.
func (w *workload) hasService() bool {
	setting := w.details.spec.Service
	return len(w.services.Ports) > 0 && (len(w.rule.Targets) > 0 || setting != "" && setting != function.AutoService)
}

// lacksService reports whether a function with the sidecar was meant to be started by a Service, but has none.
// It may be a worker.
func (w *workload) lacksService() bool {
	return w.details.observed && w.services.Wanted && !w.hasService()
}

// keepNotices report the reasons as soon as they are known, because the function may be at zero already.
func (v *view) keepNotices(w *workload) (all []notice) {
	if conflict := w.hpaConflict(); conflict != "" {
		all = append(all, notice{"HPAScalesToZero", "weir does not scale the function to zero: " + conflict + "."})
	}
	switch gap := v.serviceGap(w); {
	case gap == "":
	case w.details.spec.ScaleToZero:
		all = append(all, notice{"NotScaledToZero", "not scaled to zero: " + gap})
	case w.replicas == 0 && v.serviceProblem(w) == "":
		all = append(all, notice{"ServiceNotUsed", "Some callers of the function's own Service fail while it is at zero: " + gap + "."})
	}
	return all
}

// serviceGap returns why callers of the function's own Services would fail at zero, or "".
func (v *view) serviceGap(w *workload) string {
	if v.servicesChanged == nil && v.serviceProblem(w) != "" {
		return v.serviceProblem(w) + ", or remove weir/service"
	}
	return cmp.Or(w.services.ZeroBlocker, w.gateGap())
}

// hpaConflict describes an HPA that scales the function to zero. Such an HPA only starts a workload that
// it has stopped itself (KEP-2021), so weir would disable it by scaling to zero.
func (w *workload) hpaConflict() string {
	if w.zeroHPA == "" {
		return ""
	}
	return fmt.Sprintf("the HorizontalPodAutoscaler %s has minReplicas: 0, so it may remove the last pod while requests run or wait; "+
		"set minReplicas to 1, and let weir scale to zero (weir/zero)", w.zeroHPA)
}

// putHPAMinimum stores whether an HPA has minReplicas: 0.
func (v *view) putHPAMinimum(name types.NamespacedName, zero bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ns := v.namespace(name.Namespace)
	ns.setZeroHPA(name.Name, zero)
	if target, known := ns.hpas[name.Name]; known {
		v.publish(ns, target.name)
	}
}

func (ns *namespaceView) setZeroHPA(name string, zero bool) {
	switch i, found := slices.BinarySearch(ns.zeroHPAs, name); {
	case zero && !found:
		ns.zeroHPAs = slices.Insert(ns.zeroHPAs, i, name)
	case found && !zero:
		ns.zeroHPAs = slices.Delete(ns.zeroHPAs, i, i+1)
	}
}

// zeroHPAOf returns the name of an HPA that scales a workload to zero, or "".
func (ns *namespaceView) zeroHPAOf(key workloadKey) string {
	for _, name := range ns.zeroHPAs {
		if ns.hpas[name] == key {
			return name
		}
	}
	return ""
}

// gateGap returns why a load balancer that has put its readiness gate on the pods would fail at zero, or "".
func (w *workload) gateGap() string {
	if w.services.Wanted && slices.ContainsFunc(w.pods, func(p *pod) bool { return p.LoadBalanced }) {
		return kubespec.DirectGap("its pods have the readiness gate of AWS's target type ip or of GKE's network endpoint groups", "use nodes as its targets")
	}
	return ""
}

// startBlocker returns a KeepReason if something would block the next start of a running function, and else "".
func (w *workload) startBlocker() string {
	if w.replicas == 0 {
		return ""
	}
	if w.creation.Reason != "" && w.hasReadyPod() {
		return "Kubernetes refuses to create its pods, so it might not start again; correct the cause that the Event NotStarted names"
	}
	// weir waits for the old pods of one writer. A StatefulSet waits itself, because it reuses their names.
	if !w.oneWriter && w.kind != statefulSets {
		return ""
	}
	const text = "its next start would wait for the pod %s, %s; " +
		"if that lasts, check the pod's node and finalizers, and delete it with --force only if its processes have ended"
	for _, p := range w.pods {
		switch {
		case p.Info.Stopping:
			return fmt.Sprintf(text, p.Info.Name, "which is still terminating")
		case p.UnreachableNode.Name != "":
			return fmt.Sprintf(text, p.Info.Name, "whose node does not report on it")
		}
	}
	return ""
}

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
