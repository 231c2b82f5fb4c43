package kube

import (
	"iter"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
)

// A pod belongs to the workload that controls it, directly or through a ReplicaSet. A Deployment
// names its ReplicaSets after itself and their hash, so a new pod is assigned without waiting for
// the watch of ReplicaSets. The cache stores only the owners of ReplicaSets whose name misleads: those that were
// adopted or orphaned, and those of other controllers.

// controllerOf returns the controller of an object. It is empty if there is none, or if it is of
// another API group, which may use the same kinds.
func controllerOf(o metav1.Object) workloadKey {
	owner := metav1.GetControllerOfNoCopy(o)
	if owner == nil {
		return workloadKey{}
	}
	if group, _, found := strings.Cut(owner.APIVersion, "/"); found && group != appsv1.GroupName {
		return workloadKey{}
	}
	return workloadKey{owner.Kind, owner.Name}
}

// deploymentOfReplicaSet returns the Deployment that a ReplicaSet is named after, if any.
func deploymentOfReplicaSet(replicaSet, hash string) workloadKey {
	if name, found := strings.CutSuffix(replicaSet, "-"+hash); found {
		return workloadKey{kindDeployments, name}
	}
	return workloadKey{}
}

// ownerOf returns the workload of a pod with this controller and these labels.
func (ns *namespaceCache) ownerOf(controller workloadKey, podLabels labels.Labels) workloadKey {
	if controller.kind != kindReplicaSets {
		return controller
	}
	if key, stored := ns.replicaSetOwners[controller.name]; stored {
		return key
	}
	return deploymentOfReplicaSet(controller.name, podLabels.Get(appsv1.DefaultDeploymentUniqueLabelKey))
}

// workloadOf returns the function that owns a pod, or nil.
func (ns *namespaceCache) workloadOf(p *pod) *workload {
	// A pod whose labels were changed is about to be released by its controller.
	if w := ns.workloads[ns.ownerOf(p.owner, p.labels)]; w != nil && w.selector.Matches(p.labels) {
		return w
	}
	return nil
}

// putReplicaSetOwner stores the owner of a ReplicaSet if its name is misleading, and else forgets it.
func (c *objectCache) putReplicaSetOwner(name types.NamespacedName, owner workloadKey, misleading bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(name.Namespace)
	c.setReplicaSetOwner(ns, name.Name, owner, misleading)
	c.dropIfEmpty(ns)
}

func (c *objectCache) setReplicaSetOwner(ns *namespaceCache, name string, owner workloadKey, misleading bool) {
	if old, stored := ns.replicaSetOwners[name]; stored == misleading && (!stored || old == owner) {
		return
	}
	delete(ns.replicaSetOwners, name)
	if misleading {
		ns.replicaSetOwners[name] = owner
	}
	if !c.synced(ns.name) {
		return // markListed assigns all pods
	}
	for _, p := range ns.pods {
		if p.owner == (workloadKey{kindReplicaSets, name}) {
			c.reassignPod(ns, p)
		}
	}
}

// replicaSetStore finds their owners and revisions. Without the permission to read them, their names tell the owners.
func replicaSetStore(c *objectCache, scope string) client.Store[appsv1.ReplicaSet] {
	return client.Store[appsv1.ReplicaSet]{
		Resource: "replicasets.apps", Scope: scope, EmptyIfDenied: true,
		Read: func(o *appsv1.ReplicaSet) func() {
			name, owner, set := client.NameOf(o), controllerOf(o), activeReplicaSetOf(o)
			misleading := owner != deploymentOfReplicaSet(o.Name, o.Spec.Template.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
			return func() {
				c.putReplicaSetOwner(name, owner, misleading)
				c.putReplicaSet(name, set)
			}
		},
		Remove: func(name types.NamespacedName) {
			c.putReplicaSetOwner(name, workloadKey{}, false)
			c.putReplicaSet(name, replicaSet{})
		},
		Stored: c.storedNamesFunc(scope, func(ns *namespaceCache) iter.Seq[string] {
			return slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(ns.replicaSetOwners)), maps.Keys(ns.replicaSets)))
		}),
		OnListed: func() { c.lockAndMarkListed(scope, kindReplicaSets) },
	}
}
