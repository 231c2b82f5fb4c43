package kube

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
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
	resource       string
	labels, fields string // selectors
	read           func(*T) *change
	remove         func(objectName)
	// retain is called after a complete list was applied, with the names of all
	// objects. Others have been deleted.
	retain func(map[objectName]bool)
	// onDenied is called if weir may read the namespace, but has never been allowed to list the resource. It is nil
	// for a resource that weir needs.
	onDenied func()
	// onStale, if not nil, is told whether the objects stay in their last known state because a request is denied.
	onStale func(bool)
}

func (s watched[T]) Add(o any) error    { s.read(o.(*T)).apply(); return nil }
func (s watched[T]) Update(o any) error { s.read(o.(*T)).apply(); return nil }
func (s watched[T]) Delete(o any) error { s.remove(s.read(o.(*T)).name); return nil }
func (s watched[T]) Resync() error      { return nil }

func (s watched[T]) Replace(all []any, _ string) error {
	names := make(map[objectName]bool, len(all))
	for _, o := range all {
		c := o.(*change)
		names[c.name] = true
		c.apply()
	}
	s.retain(names)
	return nil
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

// newWatch returns the watch for a client of the scope ns. The items of L have the type T.
func newWatch[T any, L objectList](p *Provider, ns string, client listWatcher[L], s watched[T]) *resourceWatch {
	return &resourceWatch{
		resource: s.resource, namespace: ns, errors: p.errors, example: new(T), store: s, onDenied: s.onDenied, onStale: s.onStale, view: p.view,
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
				changes.Items = append(changes.Items, s.read(any(item).(*T)))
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

// watches returns a watch for every resource and scope.
func (p *Provider) watches(a *api) []*resourceWatch {
	var all []*resourceWatch
	for _, ns := range p.scopes {
		all = append(all,
			newWatch(p, ns, a.apps.Deployments(ns), watchedWorkloads(p.view, ns, "deployments.apps", deployments, readDeployment)),
			newWatch(p, ns, a.apps.StatefulSets(ns), watchedWorkloads(p.view, ns, "statefulsets.apps", statefulSets, readStatefulSet)),
			p.watchPods(a, ns), p.watchHPAs(a, ns), p.watchReplicaSets(a, ns), p.watchServices(a, ns))
		if p.services != nil {
			all = append(all, p.watchSlices(a, ns), p.watchIngresses(a, ns))
		}
	}
	if p.cfg.Peers != "" {
		all = append(all, p.watchPeers(a))
	}
	return append(all, p.watchScrapers(a)...)
}

// watchedWorkloads passes the workloads of one kind to the view.
func watchedWorkloads[T any](v *view, ns, resource, kind string, parse func(*T) parsedObject) watched[T] {
	return watched[T]{
		resource: resource,
		read: func(o *T) *change {
			parsed := parse(o)
			return &change{objectName{parsed.ref.namespace, parsed.ref.name}, func() { v.putWorkload(parsed) }}
		},
		remove:  func(name objectName) { v.deleteWorkload(kind, name) },
		retain:  func(names map[objectName]bool) { v.retainWorkloads(ns, kind, names) },
		onStale: func(stale bool) { v.setStale(ns, kind, stale) },
	}
}

func (p *Provider) watchPods(a *api, ns string) *resourceWatch {
	return newWatch(p, ns, a.core.Pods(ns), watched[corev1.Pod]{
		resource: "pods", fields: livePods,
		read: func(o *corev1.Pod) *change {
			namespace, parsed := readPod(o)
			name, scraper := nameOf(o), scraperAddresses(o)
			return &change{name, func() {
				p.scrapers.put(name, scraper)
				p.view.putPod(namespace, parsed)
			}}
		},
		remove: func(name objectName) {
			p.scrapers.put(name, nil)
			p.view.deletePod(name)
		},
		retain: func(names map[objectName]bool) {
			p.scrapers.retain(ns, names)
			p.view.retainPods(ns, names)
		},
		onStale: func(stale bool) { p.view.setStale(ns, allPods, stale) },
	})
}

// watchHPAs finds the functions that an HPA scales: weir only scales them to and
// from zero. Without the permission to read HPAs it assumes that there are none.
func (p *Provider) watchHPAs(a *api, ns string) *resourceWatch {
	return newWatch(p, ns, a.autoscaling.HorizontalPodAutoscalers(ns), watched[autoscalingv2.HorizontalPodAutoscaler]{
		resource: "horizontalpodautoscalers.autoscaling",
		read: func(h *autoscalingv2.HorizontalPodAutoscaler) *change {
			name, target, toZero := nameOf(h), hpaTarget(h), h.Spec.MinReplicas != nil && *h.Spec.MinReplicas == 0
			return &change{name, func() {
				p.view.putHPAMinimum(name, toZero)
				p.view.putHPA(name, target)
			}}
		},
		remove:   func(name objectName) { p.view.putHPA(name, workloadKey{}) },
		retain:   func(names map[objectName]bool) { p.view.retainHPAs(ns, names) },
		onDenied: func() { p.view.retainHPAs(ns, nil) },
	})
}

type objectName struct{ namespace, name string }

func nameOf(o metav1.Object) objectName { return objectName{o.GetNamespace(), o.GetName()} }

// change contains only the parts of an object that the view needs, so that a list of changes
// takes a fraction of the memory of the objects.
type change struct {
	name objectName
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
