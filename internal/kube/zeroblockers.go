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

var (
	noServiceBlocker = function.ScaleToZeroBlocker{
		Cause:  "no Service for requests selects its pods and it has never been called through the gateway, so nothing might start it again",
		Remedy: "add a Service, or, if all its callers use the gateway, call it once or set weir/service to none",
	}
	volumeLossBlocker = function.ScaleToZeroBlocker{
		Cause:  "Kubernetes would delete its volumes with its pods",
		Remedy: "set persistentVolumeClaimRetentionPolicy.whenScaled to Retain",
	}
)

// deletesPVCs reports whether scaling a StatefulSet down deletes the data of the removed pods.
func deletesPVCs(s *appsv1.StatefulSet) bool {
	policy := s.Spec.PersistentVolumeClaimRetentionPolicy
	return len(s.Spec.VolumeClaimTemplates) > 0 && policy != nil && policy.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
}

// scaleToZeroBlocker returns why a function must not be scaled to zero.
func (c *objectCache) scaleToZeroBlocker(w *workload) function.ScaleToZeroBlocker {
	if w.config.deletesPVCs {
		return volumeLossBlocker
	}
	if reason := cmp.Or(w.dataBlocker, w.hpaConflict(), c.serviceBlocker(w)); reason.Blocks() {
		return reason
	}
	if w.lacksService() && !w.wasCalled {
		return noServiceBlocker
	}
	return cmp.Or(c.staleWatchBlocker(w), w.rolloutBlocker(), w.startBlocker())
}

// hasService reports whether callers of a Service can start the function. A Service that only has ports for
// metrics or health checks counts only if the function names it.
func (w *workload) hasService() bool {
	setting := w.config.spec.Service
	return len(w.services.Ports) > 0 && (len(w.rule.Targets) > 0 || setting != "" && setting != function.AutoService)
}

// lacksService reports whether a function with the sidecar was meant to be started by a Service, but has none.
// It may be a worker.
func (w *workload) lacksService() bool {
	return w.config.hasObserver && w.services.Wanted && !w.hasService()
}

// zeroBlockerWarnings report the reasons as soon as they are known, because the function may be at zero already.
func (c *objectCache) zeroBlockerWarnings(w *workload) (all []warning) {
	if conflict := w.hpaConflict(); conflict.Blocks() {
		all = append(all, warning{"HPAScalesToZero", "weir does not scale the function to zero: " + conflict.String() + "."})
	}
	switch blocker := c.serviceBlocker(w); {
	case !blocker.Blocks():
	case w.config.spec.ScaleToZero:
		all = append(all, warning{"NotScaledToZero", "not scaled to zero: " + blocker.String()})
	case w.replicas == 0 && c.serviceProblem(w) == "":
		all = append(all, warning{"ServiceNotUsed", "Some callers of the function's own Service fail while it is at zero: " + blocker.String() + "."})
	}
	return all
}

// serviceBlocker returns why callers of the function's own Services would fail at zero.
func (c *objectCache) serviceBlocker(w *workload) function.ScaleToZeroBlocker {
	if c.lacksServicePermission(w) {
		return function.ScaleToZeroBlocker{Cause: servicesForbiddenBlocker.Cause, Remedy: servicesForbiddenBlocker.Remedy + ", or remove weir/service"}
	}
	return cmp.Or(w.services.ZeroBlocker, w.readinessGateBlocker())
}

// hpaConflict describes an HPA that scales the function to zero. Such an HPA only starts a workload that
// it has stopped itself (KEP-2021), so weir would disable it by scaling to zero.
func (w *workload) hpaConflict() function.ScaleToZeroBlocker {
	if w.zeroHPA == "" {
		return function.ScaleToZeroBlocker{}
	}
	return function.ScaleToZeroBlocker{
		Cause:  fmt.Sprintf("the HorizontalPodAutoscaler %s has minReplicas: 0, so it may remove the last pod while requests run or wait", w.zeroHPA),
		Remedy: "set minReplicas to 1, and let weir scale to zero (weir/zero)",
	}
}

// putHPAScalesToZero stores whether an HPA has minReplicas: 0.
func (c *objectCache) putHPAScalesToZero(name types.NamespacedName, zero bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(name.Namespace)
	ns.setHPAScalesToZero(name.Name, zero)
	if target, known := ns.hpas[name.Name]; known {
		c.publishFunction(ns, target.name)
	}
}

func (ns *namespaceCache) setHPAScalesToZero(name string, zero bool) {
	switch i, found := slices.BinarySearch(ns.zeroHPAs, name); {
	case zero && !found:
		ns.zeroHPAs = slices.Insert(ns.zeroHPAs, i, name)
	case found && !zero:
		ns.zeroHPAs = slices.Delete(ns.zeroHPAs, i, i+1)
	}
}

// scaleToZeroHPAOf returns the name of an HPA that scales a workload to zero, or "".
func (ns *namespaceCache) scaleToZeroHPAOf(key workloadKey) (hpaName string) {
	for _, name := range ns.zeroHPAs {
		if ns.hpas[name] == key {
			return name
		}
	}
	return ""
}

// readinessGateBlocker returns why a load balancer that has put its readiness gate on the pods would fail at zero.
func (w *workload) readinessGateBlocker() function.ScaleToZeroBlocker {
	if w.services.Wanted && slices.ContainsFunc(w.pods, func(p *pod) bool { return p.LoadBalanced }) {
		return kubespec.LoadBalancerBlocker("its pods have the readiness gate of AWS's target type ip or of GKE's network endpoint groups", "use nodes as its targets")
	}
	return function.ScaleToZeroBlocker{}
}

// startBlocker blocks if something would prevent the next start of a running function.
func (w *workload) startBlocker() function.ScaleToZeroBlocker {
	if w.replicas == 0 {
		return function.ScaleToZeroBlocker{}
	}
	if w.creationFailure.Reason != "" && w.hasReadyPod() {
		return function.ScaleToZeroBlocker{
			Cause:  "Kubernetes refuses to create its pods, so it might not start again",
			Remedy: "correct the cause that the Event NotStarted names",
		}
	}
	// weir waits for the old pods of one writer. A StatefulSet waits itself, because it reuses their names.
	if !w.oneWriter && w.kind != kindStatefulSets {
		return function.ScaleToZeroBlocker{}
	}
	waitsFor := func(p *pod, state string) function.ScaleToZeroBlocker {
		return function.ScaleToZeroBlocker{
			Cause:  fmt.Sprintf("its next start would wait for the pod %s, %s", p.Info.Name, state),
			Remedy: "if that lasts, check the pod's node and finalizers, and delete it with --force only if its processes have ended",
		}
	}
	for _, p := range w.pods {
		switch {
		case p.Info.Stopping:
			return waitsFor(p, "which is still terminating")
		case p.UnreachableNode.Name != "":
			return waitsFor(p, "whose node does not report on it")
		}
	}
	return function.ScaleToZeroBlocker{}
}
