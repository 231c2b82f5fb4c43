package kube

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

const (
	// listTimeout is the timeout for one page of a list, which has 500 objects.
	listTimeout = time.Minute
	// watchRetryTime is how long the reflector reconnects a broken watch before
	// it lists everything again.
	watchRetryTime = time.Minute
	// livePods selects the pods that have not ended. When a pod ends, the API server reports
	// it as deleted.
	livePods = "status.phase!=Succeeded,status.phase!=Failed"
)

// watched says which objects of a resource weir reads, and where they go. It is the store of a reflector,
// which passes it objects from a watch and changes from a list.
type watched[T any] struct {
	// resource is the name in RBAC rules.
	resource string
	// scope is a namespace, or allNamespaces.
	scope          string
	labels, fields string // selectors
	// read takes what weir needs from an object, and returns the function that stores it.
	read   func(*T) (apply func())
	remove func(types.NamespacedName)
	// stored returns the names of the stored objects. It may include those of other scopes.
	stored func() []types.NamespacedName
	// onListed, if not nil, is called after a complete list was applied.
	onListed func()
	// onDenied, if not nil, is called if weir may read the namespace, but has never been allowed to list the resource.
	onDenied func()
	// emptyIfDenied: in that case weir assumes that there are no objects. Without either, it waits for the permission.
	emptyIfDenied bool
	// onStale, if not nil, is told whether the objects stay in their last known state because a request is denied.
	onStale func(bool)
}

// Add stores an object of the type *T.
func (s watched[T]) Add(o any) error { s.read(o.(*T))(); return nil }

// Update is the same as Add.
func (s watched[T]) Update(o any) error { return s.Add(o) }

// Delete removes an object.
func (s watched[T]) Delete(o any) error { s.remove(nameOf(o.(metav1.Object))); return nil }

// Resync does nothing.
func (s watched[T]) Resync() error { return nil }

// Replace applies a complete list.
func (s watched[T]) Replace(all []any, _ string) error {
	listed := make(map[types.NamespacedName]bool, len(all))
	for _, o := range all {
		c := o.(*change)
		listed[c.name] = true
		c.apply()
	}
	s.retain(listed)
	return nil
}

// retain removes the objects of the scope that are not in a complete list: the watch has missed their
// deletion. It cannot go by the objects that it has seen, because weir also stores those that it writes.
func (s watched[T]) retain(listed map[types.NamespacedName]bool) {
	for _, name := range s.stored() {
		if !listed[name] && (s.scope == allNamespaces || s.scope == name.Namespace) {
			s.remove(name)
		}
	}
	if s.onListed != nil {
		s.onListed()
	}
}

// lockedKeys returns a function that reads the names in a map while it holds mu.
func lockedKeys[V any](mu *sync.Mutex, objects map[types.NamespacedName]V) func() []types.NamespacedName {
	return func() []types.NamespacedName {
		mu.Lock()
		defer mu.Unlock()
		return slices.Collect(maps.Keys(objects))
	}
}

// resourceWatch lists and watches one resource in one scope with client-go's reflector. It
// retries requests itself while the API server is unavailable, because the reflector would
// wait for up to a minute, and in some cases forever.
type resourceWatch struct {
	resource, namespace string
	errors              *errorLog
	example             any
	store               cache.ReflectorStore
	listPage            cache.ListWithContextFunc
	watchFrom           cache.WatchFuncWithContext
	onDenied            func()
	onStale             func(bool)
	view                *view
	listed              atomic.Bool // a list has succeeded
}

type objectList interface {
	runtime.Object
	metav1.ListInterface
}

// listWatcher is the client of a resource whose lists have the type L.
type listWatcher[L any] interface {
	List(context.Context, metav1.ListOptions) (L, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
}

// newWatch returns the watch that fills s from a client of its scope. The items of L have the type T.
func newWatch[T any, L objectList](p *Provider, client listWatcher[L], s watched[T]) *resourceWatch {
	if s.emptyIfDenied {
		s.onDenied = func() { s.retain(nil) }
	}
	return &resourceWatch{
		resource: s.resource, namespace: s.scope, errors: p.errors, example: new(T), store: s, onDenied: s.onDenied, onStale: s.onStale, view: p.view,
		listPage: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.LabelSelector, o.FieldSelector = s.labels, s.fields
			page, err := client.List(ctx, o)
			if err != nil {
				return nil, err
			}
			changes := &changeList{ListMeta: metav1.ListMeta{
				ResourceVersion: page.GetResourceVersion(), Continue: page.GetContinue(), RemainingItemCount: page.GetRemainingItemCount(),
			}}
			return changes, meta.EachListItem(page, func(item runtime.Object) error {
				changes.Items = append(changes.Items, &change{nameOf(item.(metav1.Object)), s.read(any(item).(*T))})
				return nil
			})
		},
		watchFrom: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.LabelSelector, o.FieldSelector = s.labels, s.fields
			return client.Watch(ctx, o)
		},
	}
}

func (w *resourceWatch) run(ctx context.Context) {
	name := w.resource
	if w.namespace != allNamespaces {
		name += " in " + w.namespace
	}
	r := cache.NewReflectorWithOptions(w, w.example, w.store, cache.ReflectorOptions{Name: name})
	r.MaxInternalErrorRetryDuration = watchRetryTime
	r.RunWithContext(ctx)
}

// IsWatchListSemanticsUnSupported makes the reflector list in pages. A streamed
// list would keep every complete object in memory until the last one has arrived.
func (w *resourceWatch) IsWatchListSemanticsUnSupported() bool { return true }

// List and Watch are required by the interface, and not called by the reflector.
func (w *resourceWatch) List(o metav1.ListOptions) (runtime.Object, error) {
	return w.ListWithContext(context.Background(), o)
}

func (w *resourceWatch) Watch(o metav1.ListOptions) (watch.Interface, error) {
	return w.WatchWithContext(context.Background(), o)
}

// ListWithContext returns a page. It fails only if the requested version is too
// old, or if ctx is done.
func (w *resourceWatch) ListWithContext(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
	if o.Limit > 0 && o.ResourceVersion == "0" {
		o.ResourceVersion = "" // with "0" the API server ignores the limit
	}
	return retry(ctx, w, "list", func() (runtime.Object, error) {
		ctx, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		return w.listPage(ctx, o)
	})
}

// WatchWithContext starts a watch. It fails as ListWithContext does.
func (w *resourceWatch) WatchWithContext(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	return retry(ctx, w, "watch", func() (watch.Interface, error) { return w.watchFrom(ctx, o) })
}

func retry[T any](ctx context.Context, w *resourceWatch, verb string, request func() (T, error)) (T, error) {
	var pause backoff
	var failedAt time.Time
	for {
		result, err := request()
		if err != nil && ctx.Err() != nil {
			return result, ctx.Err()
		}
		denied := w.errors.observe(apiCall{verb, w.resource, w.namespace}, err)
		if w.onStale != nil && (denied || err == nil) {
			w.onStale(denied)
		}
		switch {
		case err == nil || tooOld(err):
			w.listed.Store(true)
			return result, err
		case w.listed.Load(): // the last known state stays
		case denied && w.onDenied != nil:
			if w.view.wasRead(w.namespace) {
				w.onDenied()
			}
		case failedAt.IsZero():
			failedAt = time.Now()
		case time.Since(failedAt) > denialDelay:
			w.view.skip(w.namespace, err)
		}
		if !pause.wait(ctx) {
			return result, ctx.Err()
		}
	}
}

// tooOld reports whether the requested version is not available, so that the reflector has to
// request another one.
func tooOld(err error) bool {
	return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) ||
		apierrors.HasStatusCause(err, metav1.CauseTypeResourceVersionTooLarge)
}

// watches returns a watch for every resource and scope, except for the Leases.
func (p *Provider) watches(a *api) []*resourceWatch {
	var all []*resourceWatch
	for _, ns := range p.scopes {
		all = append(all,
			newWatch(p, a.apps.Deployments(ns), workloadStore(p.view, ns, "deployments.apps", deployments, readDeployment)),
			newWatch(p, a.apps.StatefulSets(ns), workloadStore(p.view, ns, "statefulsets.apps", statefulSets, readStatefulSet)),
			newWatch(p, a.core.Pods(ns), podStore(p.view, ns, &p.scrapers)),
			newWatch(p, a.autoscaling.HorizontalPodAutoscalers(ns), hpaStore(p.view, ns)),
			newWatch(p, a.apps.ReplicaSets(ns), replicaSetStore(p.view, ns)),
			newWatch(p, a.core.Services(ns), serviceStore(p.view, ns, p.services)))
		if p.services != nil {
			all = append(all,
				newWatch(p, a.slices.EndpointSlices(ns), p.services.sliceStore(ns, func() { p.view.listed(ns, allSlices) })),
				newWatch(p, a.networking.Ingresses(ns), p.services.ingressStore(ns)))
		}
	}
	if p.cfg.Peers != "" {
		all = append(all, newWatch(p, a.core.Pods(p.cfg.Namespace), p.peers.store()))
	}
	for _, ns := range p.cfg.PrometheusNamespaces {
		if !slices.Contains(p.scopes, ns) && !slices.Contains(p.scopes, allNamespaces) { // else podStore has its pods
			all = append(all, newWatch(p, a.core.Pods(ns), p.scrapers.store(ns)))
		}
	}
	return all
}

// storedNames returns a function that lists the names of a scope. keys returns those of one namespace.
func (v *view) storedNames(scope string, keys func(*namespaceView) iter.Seq[string]) func() []types.NamespacedName {
	return func() (all []types.NamespacedName) {
		v.mu.Lock()
		defer v.mu.Unlock()
		for _, ns := range v.namespacesOf(scope) {
			for name := range keys(ns) {
				all = append(all, types.NamespacedName{Namespace: ns.name, Name: name})
			}
		}
		return all
	}
}

// workloadStore passes the workloads of one kind to the view.
func workloadStore[T any](v *view, scope, resource, kind string, parse func(*T) parsedObject) watched[T] {
	return watched[T]{
		resource: resource, scope: scope,
		read: func(o *T) func() {
			parsed := parse(o)
			return func() { v.putWorkload(parsed) }
		},
		remove:   func(name types.NamespacedName) { v.deleteWorkload(kind, name) },
		stored:   v.storedNames(scope, func(ns *namespaceView) iter.Seq[string] { return ns.workloadNames(kind) }),
		onListed: func() { v.listed(scope, kind) },
		onStale:  func(stale bool) { v.setStale(scope, kind, stale) },
	}
}

// podStore passes all live pods to the view, and those of Prometheus also to s.
func podStore(v *view, scope string, s *scrapers) watched[corev1.Pod] {
	return watched[corev1.Pod]{
		resource: "pods", scope: scope, fields: livePods,
		read: func(o *corev1.Pod) func() {
			namespace, parsed := readPod(o)
			name, scraper := nameOf(o), scraperAddresses(o)
			return func() {
				s.put(name, scraper)
				v.putPod(namespace, parsed)
			}
		},
		remove: func(name types.NamespacedName) {
			s.put(name, nil)
			v.deletePod(name)
		},
		stored:   v.storedNames(scope, func(ns *namespaceView) iter.Seq[string] { return maps.Keys(ns.pods) }),
		onListed: func() { v.listed(scope, allPods) },
		onStale:  func(stale bool) { v.setStale(scope, allPods, stale) },
	}
}

// hpaStore finds the functions that an HPA scales: weir only scales them to and from zero.
func hpaStore(v *view, scope string) watched[autoscalingv2.HorizontalPodAutoscaler] {
	return watched[autoscalingv2.HorizontalPodAutoscaler]{
		resource: "horizontalpodautoscalers.autoscaling", scope: scope, emptyIfDenied: true,
		read: func(h *autoscalingv2.HorizontalPodAutoscaler) func() {
			name, target, toZero := nameOf(h), hpaTarget(h), h.Spec.MinReplicas != nil && *h.Spec.MinReplicas == 0
			return func() {
				v.putHPAMinimum(name, toZero)
				v.putHPA(name, target)
			}
		},
		remove:   func(name types.NamespacedName) { v.putHPA(name, workloadKey{}) },
		stored:   v.storedNames(scope, func(ns *namespaceView) iter.Seq[string] { return maps.Keys(ns.hpas) }),
		onListed: func() { v.listed(scope, allHPAs) },
	}
}

func nameOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}

// change contains only the parts of an object that the view needs, so that a list of changes
// takes a fraction of the memory of the objects.
type change struct {
	name types.NamespacedName
	// apply updates the view.
	apply func()
}

// GetObjectKind and DeepCopyObject make change a runtime.Object, as client-go
// requires.
func (*change) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

func (c *change) DeepCopyObject() runtime.Object { return &change{c.name, c.apply} }

// changeList is a page of a list.
type changeList struct {
	metav1.ListMeta
	Items []runtime.Object
}

func (*changeList) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

func (l *changeList) DeepCopyObject() runtime.Object {
	return &changeList{l.ListMeta, slices.Clone(l.Items)}
}
