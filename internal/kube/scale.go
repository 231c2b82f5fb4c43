package kube

import (
	"context"
	"errors"
	"fmt"
	"math"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
)

// scaleTarget is the state of a workload that a write of replicas is based on.
type scaleTarget struct {
	ref      function.Ref
	kind     string
	uid      types.UID
	replicas int
	// version is that of the object, generation that of its spec. generation is 0
	// after weir's own write, because the response does not contain it.
	version    string
	generation int64
	// generationObserved: its controller has acted on that generation.
	generationObserved bool
	selector           labels.Selector
	// oneWriter: it must not start from zero while an old pod exists.
	oneWriter bool
}

// afterWrite returns t as it is after weir's own write.
func (t scaleTarget) afterWrite(version string, replicas int) scaleTarget {
	t.version, t.replicas, t.generation, t.generationObserved = version, replicas, 0, false
	return t
}

func (t *scaleTarget) objectRef() client.ObjectRef {
	return client.ObjectRef{Kind: t.kind, Namespace: t.ref.Namespace, Name: t.ref.Name, UID: t.uid}
}

// Wake scales a function from zero. It writes at once, based on the version that
// the watch last reported, and reads the object only after a conflict: if many
// instances of weir wake a function, one write succeeds. Concurrent calls are safe, but
// each may cost two requests, so an instance makes one call at a time for a function.
// Like Scale, it may fail with function.ErrOldPodsRunning, and must then be called again.
func (p *Provider) Wake(ctx context.Context, ref function.Ref, replicas int) error {
	if replicas < 1 || replicas > math.MaxInt32 {
		return fmt.Errorf("wake %s: invalid number of replicas %d: expected 1 to %d", ref, replicas, math.MaxInt32)
	}
	t, err := p.cache.latestTarget(ref)
	if err != nil {
		return err
	}
	return p.updateReplicas(ctx, t, replicas, isAtZero)
}

func isAtZero(t scaleTarget) (bool, error) { return t.replicas == 0, nil }

// Scale sets the replicas. With a version, it fails with function.ErrConflict if
// the object's spec has changed since; changes of its status do not matter. A caller
// with a version calls PrepareScaleToZero itself; without one, Scale does so and waits.
func (p *Provider) Scale(ctx context.Context, ref function.Ref, replicas int, version string) error {
	if replicas < 0 || replicas > math.MaxInt32 {
		return fmt.Errorf("scale %s: invalid number of replicas %d: expected 0 to %d", ref, replicas, math.MaxInt32)
	}
	t, err := p.cache.latestTarget(ref)
	if err != nil {
		return err
	}
	if version == "" && replicas == 0 && t.replicas > 0 {
		if err := p.awaitScaleToZeroAllowed(ctx, ref); err != nil {
			return err
		}
	}
	return p.updateReplicas(ctx, t, replicas, func(t scaleTarget) (bool, error) {
		if version != "" && specVersionOf(t.uid, t.generation) != version {
			return false, fmt.Errorf("scale %s: %w since version %s", ref, function.ErrConflict, version)
		}
		return version == "" || t.replicas != replicas, nil
	})
}

// updateReplicas writes the replicas if needed says so. After a conflict it reads the object, and asks again.
func (p *Provider) updateReplicas(ctx context.Context, t scaleTarget, replicas int, needed func(scaleTarget) (bool, error)) error {
	for retries := client.NewConflictRetries(); ; {
		if yes, err := needed(t); !yes {
			return err
		}
		err := p.writeScale(ctx, t, replicas)
		if !errors.Is(err, function.ErrConflict) || !retries.Allow() {
			return err
		}
		t, err = p.fetchScaleTarget(ctx, t)
		if err != nil {
			return err
		}
	}
}

// writeScale sets replicas through the Scale subresource. It fails with function.ErrConflict if the object has
// another version than t, so what it has checked before still holds.
func (p *Provider) writeScale(ctx context.Context, t scaleTarget, replicas int) error {
	a := p.api.Load()
	if a == nil {
		return fmt.Errorf("scale %s: %w: not connected to Kubernetes yet", t.ref, function.ErrUnavailable)
	}
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	if t.oneWriter && t.replicas == 0 && replicas > 0 {
		if err := p.checkOldPodsEnded(ctx, a, t); err != nil {
			return err
		}
	}
	if t.replicas > 0 && replicas == 0 {
		if t.generation == 0 { // the caller reads it
			return fmt.Errorf("scale %s: %w", t.ref, function.ErrConflict)
		}
		if err := p.recordScaleToZero(ctx, a, t); err != nil {
			return err
		}
	}
	scale := &autoscalingv1.Scale{
		ObjectMeta: metav1.ObjectMeta{Name: t.ref.Name, Namespace: t.ref.Namespace, UID: t.uid, ResourceVersion: t.version},
		Spec:       autoscalingv1.ScaleSpec{Replicas: int32(replicas)},
	}
	options := metav1.UpdateOptions{FieldManager: client.FieldManager}
	call := client.APIRequest{Verb: "update", Resource: "deployments.apps/scale", Namespace: t.ref.Namespace}
	api := a.Scaling
	if replicas < t.replicas {
		api = a.Reductions
	}
	var written *autoscalingv1.Scale
	var err error
	if t.kind == kindStatefulSets {
		call.Resource = "statefulsets.apps/scale"
		written, err = api.StatefulSets(t.ref.Namespace).UpdateScale(ctx, t.ref.Name, scale, options)
	} else {
		written, err = api.Deployments(t.ref.Namespace).UpdateScale(ctx, t.ref.Name, scale, options)
	}
	p.errors.Observe(call, err)
	if err != nil {
		return call.Wrap(err)
	}
	p.cache.recordWrite(t.afterWrite(written.ResourceVersion, replicas))
	return nil
}

// fetchScaleTarget asks the API server, not the cache.
func (p *Provider) fetchScaleTarget(ctx context.Context, t scaleTarget) (scaleTarget, error) {
	a := p.api.Load()
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	call := client.APIRequest{Verb: "get", Resource: "deployments.apps", Namespace: t.ref.Namespace}
	var parsed parsedObject
	var err error
	if t.kind == kindStatefulSets {
		call.Resource = "statefulsets.apps"
		var s *appsv1.StatefulSet
		s, err = a.Scaling.StatefulSets(t.ref.Namespace).Get(ctx, t.ref.Name, metav1.GetOptions{})
		if err == nil {
			parsed = readStatefulSet(s)
		}
	} else {
		var d *appsv1.Deployment
		d, err = a.Scaling.Deployments(t.ref.Namespace).Get(ctx, t.ref.Name, metav1.GetOptions{})
		if err == nil {
			parsed = readDeployment(d)
		}
	}
	p.errors.Observe(call, err)
	if err != nil {
		return scaleTarget{}, call.Wrap(err)
	}
	if parsed.target.uid == "" {
		return scaleTarget{}, fmt.Errorf("%w: %s is being deleted", function.ErrNotFound, t.ref)
	}
	if parsed.target.replicas != t.replicas {
		p.cache.recordWrite(parsed.target)
	}
	return parsed.target, nil
}

// latestTarget returns the last known state of a function: from the watch or, if newer,
// from weir's own last write.
func (c *objectCache) latestTarget(ref function.Ref) (scaleTarget, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.servedWorkload(ref)
	if w == nil {
		if !c.synced(ref.Namespace) && c.scopeOf(ref.Namespace) != nil {
			return scaleTarget{}, fmt.Errorf("%w: %s: namespace %s not read yet", function.ErrUnavailable, ref, ref.Namespace)
		}
		return scaleTarget{}, fmt.Errorf("%w: %s", function.ErrNotFound, ref)
	}
	return w.latestScaleTarget(), nil
}

func (w *workload) latestScaleTarget() scaleTarget {
	if w.pendingWrite != nil {
		return *w.pendingWrite
	}
	return w.scaleTarget
}

// servedWorkload returns the workload that is served under a name, or nil.
func (c *objectCache) servedWorkload(ref function.Ref) *workload {
	ns := c.namespaces[ref.Namespace]
	if ns == nil || !c.synced(ref.Namespace) {
		return nil
	}
	if w := ns.workloads[workloadKey{kindDeployments, ref.Name}]; w != nil {
		return w
	}
	return ns.workloads[workloadKey{kindStatefulSets, ref.Name}]
}

// recordWrite remembers a write of replicas until the watch has reported it.
func (c *objectCache) recordWrite(t scaleTarget) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.servedWorkload(t.ref); w != nil && w.uid == t.uid && client.IsNewerVersion(t.version, w.latestScaleTarget().version) {
		w.pendingWrite = &t
	}
}
