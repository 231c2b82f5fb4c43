package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods"
)

// revisionKey is the annotation that numbers the pod templates of a Deployment, from 1. The ReplicaSet of the latest
// template has the Deployment's number, also after a rollback.
const revisionKey = "deployment.kubernetes.io/revision"

// newRevisionOfDeployment returns the revision that is replacing an earlier one, or "".
func newRevisionOfDeployment(d *appsv1.Deployment) string {
	// Neither scaling nor a crash changes this condition after a complete rollout. A pause makes it Unknown.
	incomplete := slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DeploymentCondition) bool {
		return c.Type == appsv1.DeploymentProgressing && c.Status != corev1.ConditionUnknown && c.Reason != "NewReplicaSetAvailable"
	})
	if revision := d.Annotations[revisionKey]; revision != "1" && (incomplete || d.Status.UpdatedReplicas < d.Status.Replicas) {
		return revision
	}
	return ""
}

// newRevisionOfStatefulSet is newRevisionOfDeployment for a StatefulSet.
func newRevisionOfStatefulSet(s *appsv1.StatefulSet) string {
	// With OnDelete, CurrentRevision may stay behind for ever.
	replacedByHand := s.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType && s.Status.UpdatedReplicas == s.Status.Replicas
	if s.Status.CurrentRevision == s.Status.UpdateRevision || replacedByHand {
		return ""
	}
	return s.Status.UpdateRevision
}

// putReplicaSet stores a ReplicaSet, or forgets it if set is zero.
func (c *objectCache) putReplicaSet(name types.NamespacedName, set replicaSet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(name.Namespace)
	defer c.dropIfEmpty(ns)
	before := ns.replicaSets[name.Name]
	ns.replicaSets[name.Name] = set
	if set == (replicaSet{}) {
		delete(ns.replicaSets, name.Name)
	}
	before.version = set.version // a change of its status does not matter
	if before != set {
		c.publishFunction(ns, cmp.Or(set.owner.name, before.owner.name))
	}
}

// revisionOf returns the revision of a pod's template, or "" if that is unknown.
func (ns *namespaceCache) revisionOf(p *pod) string {
	if p.owner.kind == kindReplicaSets {
		return ns.replicaSets[p.owner.name].revision
	}
	return p.labels.Get(appsv1.StatefulSetRevisionLabel)
}

func (w *workload) undoCommand() string {
	return fmt.Sprintf("kubectl rollout undo -n %s %s/%s", w.ref.Namespace, strings.ToLower(w.kind), w.ref.Name)
}

// fillVersions adds to fn what is known about a new version, and about the old one that it has not replaced yet.
func (ns *namespaceCache) fillVersions(w *workload, fn *function.Function) {
	if w.untriedRevision != "" && (ns.isRestored(w) || slices.ContainsFunc(w.pods, func(p *pod) bool {
		return p.WasReady() && !p.Info.Stopping && cmp.Or(ns.revisionOf(p), w.untriedRevision) == w.untriedRevision
	})) {
		w.untriedRevision = ""
	}
	if w.untriedRevision != "" && w.replicas == 0 {
		fn.UndoUntried = w.undoCommand()
	}
	if r, ok := ns.stalledRolloutOf(w); ok {
		fn.OldVersion = r
	}
	ns.fillFailedVersion(w, fn)
}

// fillFailedVersion adds to fn, which has the pods of w, that a rollout fails: no pod of the new template has been
// ready, and one has failed or none can be created.
func (ns *namespaceCache) fillFailedVersion(w *workload, fn *function.Function) {
	newRevision := cmp.Or(w.newRevision, w.untriedRevision)
	if newRevision == "" || w.replicas == 0 {
		return
	}
	var updated []*pod
	freesRoom := false // a new pod may only be waiting for the resources or the quota of a stopping one
	for _, p := range w.pods {
		switch revision := ns.revisionOf(p); {
		case p.Info.Stopping:
			freesRoom = true
		case revision == "", revision == newRevision && p.WasReady():
			return
		case revision == newRevision:
			updated = append(updated, p)
		}
	}
	v := &fn.FailedVersion
	i := slices.IndexFunc(updated, func(p *pod) bool { return p.startFailure() != "" && p.startFailure() != function.ReasonUnschedulable })
	if i < 0 && !freesRoom { // a wait for a node must not hide a failure
		i = slices.IndexFunc(updated, func(p *pod) bool { return p.startFailure() != "" })
	}
	if i >= 0 {
		info := &updated[i].Info
		why := pods.WaitingReason{Reason: info.Reason, Message: info.Message}
		v.Cause, v.Details = updated[i].startFailure(), "Pod "+info.Name+": "+cmp.Or(why.Text(info.LastExit), info.Failure, "not ready after "+w.progressDeadline.String())
	} else if len(updated) == 0 && !freesRoom && w.creationFailure.Reason != "" {
		v.Cause, v.Details = w.creationFailure.Reason, "Its pods cannot be created: "+w.creationFailure.Text("")
	} else {
		return
	}
	v.Remedy = w.failedVersionRemedy(v, len(updated))
	v.Deadline = w.progressDeadline
	for i, p := range w.pods {
		fn.Pods[i].Outdated = ns.revisionOf(p) != newRevision
	}
}

// failedVersionRemedy returns the Remedy of v. newPods is how many pods of w have that version.
func (w *workload) failedVersionRemedy(v *function.FailedVersion, newPods int) string {
	roomAdvice := ""
	if w.rollingUpdate != nil && len(w.pods) > newPods {
		roomAdvice = " If the new pod needs the room of an old one, as with one GPU, give the Deployment the strategy Recreate."
	}
	deleteAdvice := ""
	if w.kind == kindStatefulSets && newPods > 0 {
		deleteAdvice = " After a change, delete the pod, because a StatefulSet may keep waiting for it."
	}
	if v.Cause == function.ReasonUnschedulable { // nothing is known against the version, so going back is no remedy
		return function.NodeWaitRemedy + roomAdvice + deleteAdvice
	}
	remedy := "Correct that, or go back with " + w.undoCommand() + "."
	if isQuotaRefusal(v.Details) {
		remedy += roomAdvice
	}
	if w.config.spec.Access.NeedsKey {
		remedy += " Check weir/keys afterwards, because that command restores the earlier annotations."
	}
	if len(w.config.spec.Access.OwnerHashes) > 0 {
		remedy += " That command also restores the earlier weir/owner-keys."
	}
	return remedy + deleteAdvice
}

// startFailure says in a few words what has failed in a pod that was never ready. It is "" if the pod may only be slow.
func (p *pod) startFailure() string {
	switch p.Info.Reason {
	case corev1.PodReasonUnschedulable, "FailedMount", "CreateContainerError":
		return p.Info.Reason
	}
	failure := cmp.Or(p.Info.LastExit, p.Info.Failure) // LastExit stays during the next attempt
	if failure == "" && p.overdue {
		return overdueReason
	}
	return failure
}
