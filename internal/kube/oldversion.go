package kube

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
)

// During a rollout, a Deployment spreads a change of replicas over its ReplicaSets, and rounds. If the new version fails, added
// pods may then all be broken, and a reduction may take the good ones.
//
// So weir moves replicas to the old ReplicaSet until both have the sizes at which a rollout stalls by itself: replicas minus
// maxUnavailable for the old one, and the rest up to maxSurge for the new one. The controller leaves these alone, and goes
// on from them as soon as a new pod is ready.

const (
	oldVersionInterval = time.Second
	// desiredReplicasKey is the annotation with the Deployment's replicas for which its controller has last sized a ReplicaSet.
	desiredReplicasKey = "deployment.kubernetes.io/desired-replicas"
	// revisionHistoryKey has the earlier revisions of a ReplicaSet to which a rollback has returned.
	revisionHistoryKey = "deployment.kubernetes.io/revision-history"
)

// replicaSet is a ReplicaSet that has or wants pods, or that a rollback has restored.
type replicaSet struct {
	name, version, revision string
	owner                   workloadKey
	replicas, sizedFor      int
	restored                bool
}

// activeReplicaSetOf returns the zero value for one of the many that are only history.
func activeReplicaSetOf(set *appsv1.ReplicaSet) replicaSet {
	s := replicaSet{name: set.Name, version: set.ResourceVersion, revision: set.Annotations[revisionKey], owner: controllerOf(set), replicas: 1}
	s.sizedFor, _ = strconv.Atoi(set.Annotations[desiredReplicasKey])
	s.restored = set.Annotations[revisionHistoryKey] != ""
	if set.Spec.Replicas != nil {
		s.replicas = int(*set.Spec.Replicas)
	}
	if s.replicas == 0 && set.Status.Replicas == 0 && !s.restored || s.revision == "" {
		return replicaSet{}
	}
	return s
}

// isRestored reports whether the present version of w has been deployed before.
func (ns *namespaceCache) isRestored(w *workload) bool {
	for _, s := range ns.replicaSets {
		if s.restored && s.revision == w.revision && s.owner == keyOf(w.objectRef()) {
			return true
		}
	}
	return false
}

// stalledRollout is a rolling update in which only old pods are ready.
type stalledRollout struct {
	strategy *appsv1.RollingUpdateDeployment
	// good is the old ReplicaSet with the most ready pods, and latest the new one, which may be zero.
	good, latest replicaSet
	// replicas are those of the Deployment, and total those of all ReplicaSets. settled means that the controller has sized
	// them for these replicas.
	replicas, total int
	settled         bool
	// crashes: a new pod has a node and an image, and its process has exited.
	crashes bool
}

func (ns *namespaceCache) stalledRolloutOf(w *workload) (r stalledRollout, ok bool) {
	if w.rollingUpdate == nil || w.newRevision == "" {
		return r, false
	}
	ready := map[string]int{}
	for _, p := range w.pods {
		if p.serves() {
			ready[p.owner.name]++
		}
		if !p.Info.Stopping && !p.Info.Pending && ns.revisionOf(p) == w.newRevision && cmp.Or(p.Info.LastExit, p.Info.Failure) != "" {
			r.crashes = true
		}
	}
	r.strategy, r.replicas, r.settled = w.rollingUpdate, w.replicas, w.generationObserved
	for _, name := range slices.Sorted(maps.Keys(ns.replicaSets)) {
		s := ns.replicaSets[name]
		if s.owner != keyOf(w.objectRef()) || s.replicas == 0 {
			continue
		}
		r.total, r.settled = r.total+s.replicas, r.settled && s.sizedFor == w.replicas
		if s.revision == w.newRevision {
			r.latest = s
		} else if ready[name] > ready[r.good.name] {
			r.good = s
		}
	}
	return r, r.good.replicas > 0 && ready[r.latest.name] == 0
}

// bounds returns how many old pods the controller keeps for so many replicas, and how many pods it allows in all.
func (r stalledRollout) bounds(replicas int) (old, total int) {
	surge, _ := intstr.GetScaledValueFromIntOrPercent(r.strategy.MaxSurge, replicas, true) // the API server has validated both
	unavailable, _ := intstr.GetScaledValueFromIntOrPercent(r.strategy.MaxUnavailable, replicas, false)
	if surge == 0 && unavailable == 0 {
		unavailable = 1
	}
	return replicas - unavailable, replicas + surge
}

// FewestReplicas implements function.OldVersion. It does not rely on the controller's rounding: the pods must remain even
// if the whole reduction falls on their ReplicaSet. Moving replicas back afterwards would cost them a new start.
//
// That margin keeps more pods than are needed. So unless the new version crashes, only one old pod is protected: a healthy
// version may be waiting for the room that the reduction frees.
func (r stalledRollout) FewestReplicas(needed int) int {
	replicas, pods := r.replicas, 1
	if r.crashes {
		pods = max(1, needed)
	}
	for r.settled && replicas > 1 {
		if old, total := r.bounds(replicas - 1); old < pods || r.good.replicas-(r.total-total) < pods {
			break
		}
		replicas--
	}
	return replicas
}

// resized returns the ReplicaSets that need another size. The old one grows first, or the controller would fill the gap with new pods.
func (r stalledRollout) resized() (changes []replicaSet) {
	if !r.settled {
		return nil
	}
	old, total := r.bounds(r.replicas)
	if missing := old - (r.total - r.latest.replicas); missing > 0 {
		good := r.good
		good.replicas += missing
		changes = append(changes, good)
	}
	if latest := r.latest; latest.replicas > total-old && r.total-latest.replicas <= old {
		latest.replicas = total - old
		changes = append(changes, latest)
	}
	return changes
}

// rebalancing has the changes for one Deployment.
type rebalancing struct {
	namespace string
	changes   []replicaSet
}

func (c *objectCache) rebalancings() (all []rebalancing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespaces {
		for _, w := range ns.workloads {
			if w.published == nil || w.published.FailedVersion.Cause == "" || w.oneWriter || w.paused || w.pendingWrite != nil {
				continue
			}
			r, ok := ns.stalledRolloutOf(w)
			// One pod may fail by chance, as on a bad node. A smaller ReplicaSet might then lose the one that is about to be ready.
			isStarting := func(p *pod) bool { return p.owner.name == r.latest.name && !p.Info.Stopping && p.startFailure() == "" }
			isOverdue := func(p *pod) bool { return p.owner.name == r.latest.name && !p.Info.Stopping && p.overdue }
			fails := !slices.ContainsFunc(w.pods, isStarting) || slices.ContainsFunc(w.pods, isOverdue)
			if ok && fails && slices.ContainsFunc(w.pods, func(p *pod) bool { return p.Info.Ready && p.owner.name == r.good.name }) {
				all = append(all, rebalancing{ns.name, r.resized()})
			}
		}
	}
	return all
}

// scaleOldVersions runs until ctx is done. It also serves replicas that a user or an HPA has set.
func (p *Provider) scaleOldVersions(ctx context.Context, a *client.API) {
	for wait.Sleep(ctx, oldVersionInterval) == nil {
		if !p.IsLeader() {
			continue
		}
		for _, r := range p.cache.rebalancings() {
			for _, set := range r.changes {
				if p.scaleReplicaSet(ctx, a, r.namespace, set) != nil {
					break
				}
			}
		}
	}
}

// scaleReplicaSet fails if the ReplicaSet has changed since it was read.
func (p *Provider) scaleReplicaSet(ctx context.Context, a *client.API, namespace string, set replicaSet) error {
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	_, err := a.Scaling.ReplicaSets(namespace).UpdateScale(ctx, set.name, &autoscalingv1.Scale{
		ObjectMeta: metav1.ObjectMeta{Name: set.name, Namespace: namespace, ResourceVersion: set.version},
		Spec:       autoscalingv1.ScaleSpec{Replicas: int32(set.replicas)},
	}, metav1.UpdateOptions{FieldManager: client.FieldManager})
	p.errors.Observe(client.APIRequest{Verb: "update", Resource: "replicasets.apps/scale", Namespace: namespace}, err)
	if err == nil {
		p.cfg.Log.Info("the new version does not start, so replicas move to the old one", "function", set.owner.name+"."+namespace, "replica_set", set.name, "to", set.replicas)
	}
	return err
}
