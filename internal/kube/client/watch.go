package client

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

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
)

// WatchConfig is what all watches share.
type WatchConfig struct {
	Errors *ErrorLog
	// WasRead reports whether weir has read the objects that it needs in a scope. Until then, a denial may be for
	// the whole namespace.
	WasRead func(scope string) bool
	// OnUnreadable is called while the first list in a scope keeps failing.
	OnUnreadable func(scope string, err error)
}

// Watch lists and watches one resource in one scope with client-go's reflector. It
// retries requests itself while the API server is unavailable, because the reflector would
// wait for up to a minute, and in some cases forever.
type Watch struct {
	resource, namespace string
	watcher             WatchConfig
	example             any
	store               cache.ReflectorStore
	listPage            cache.ListWithContextFunc
	watchFrom           cache.WatchFuncWithContext
	onDenied            func()
	onStale             func(bool)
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

// NewWatch returns the watch that fills s from a client of its scope. The items of L have the type T.
func NewWatch[T any, L objectList](w WatchConfig, client listWatcher[L], s Store[T]) *Watch {
	if s.EmptyIfDenied {
		s.OnDenied = func() { s.Retain(nil) }
	}
	return &Watch{
		resource: s.Resource, namespace: s.Scope, watcher: w, example: new(T), store: s, onDenied: s.OnDenied, onStale: s.OnStale,
		listPage: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.LabelSelector, o.FieldSelector = s.Labels, s.Fields
			page, err := client.List(ctx, o)
			if err != nil {
				return nil, err
			}
			deltas := &deltaList{ListMeta: metav1.ListMeta{
				ResourceVersion: page.GetResourceVersion(), Continue: page.GetContinue(), RemainingItemCount: page.GetRemainingItemCount(),
			}}
			return deltas, meta.EachListItem(page, func(item runtime.Object) error {
				deltas.Items = append(deltas.Items, &delta{NameOf(item.(metav1.Object)), s.Read(any(item).(*T))})
				return nil
			})
		},
		watchFrom: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.LabelSelector, o.FieldSelector = s.Labels, s.Fields
			return client.Watch(ctx, o)
		},
	}
}

// Run keeps the store up to date until ctx is done.
func (w *Watch) Run(ctx context.Context) {
	name := w.resource
	if w.namespace != AllNamespaces {
		name += " in " + w.namespace
	}
	r := cache.NewReflectorWithOptions(w, w.example, w.store, cache.ReflectorOptions{Name: name})
	r.MaxInternalErrorRetryDuration = watchRetryTime
	r.RunWithContext(ctx)
}

// IsWatchListSemanticsUnSupported makes the reflector list in pages. A streamed
// list would keep every complete object in memory until the last one has arrived.
func (w *Watch) IsWatchListSemanticsUnSupported() bool { return true }

// List is required by the interface, and not called by the reflector.
func (w *Watch) List(o metav1.ListOptions) (runtime.Object, error) {
	return w.ListWithContext(context.Background(), o)
}

// Watch is as unused as List.
func (w *Watch) Watch(o metav1.ListOptions) (watch.Interface, error) {
	return w.WatchWithContext(context.Background(), o)
}

// ListWithContext returns a page. It fails only if the requested version is too
// old, or if ctx is done.
func (w *Watch) ListWithContext(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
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
func (w *Watch) WatchWithContext(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	return retry(ctx, w, "watch", func() (watch.Interface, error) { return w.watchFrom(ctx, o) })
}

func retry[T any](ctx context.Context, w *Watch, verb string, request func() (T, error)) (T, error) {
	var pause Backoff
	var failedAt time.Time
	for {
		result, err := request()
		if err != nil && ctx.Err() != nil {
			return result, ctx.Err()
		}
		denied := w.watcher.Errors.Observe(APIRequest{verb, w.resource, w.namespace}, err)
		if w.onStale != nil && (denied || err == nil) {
			w.onStale(denied)
		}
		switch {
		case err == nil || isVersionUnavailable(err):
			w.listed.Store(true)
			return result, err
		case w.listed.Load(): // the last known state stays
		case denied && w.onDenied != nil:
			if w.watcher.WasRead(w.namespace) {
				w.onDenied()
			}
		case failedAt.IsZero():
			failedAt = time.Now()
		case time.Since(failedAt) > ForbiddenGracePeriod:
			w.watcher.OnUnreadable(w.namespace, err)
		}
		if !pause.Wait(ctx) {
			return result, ctx.Err()
		}
	}
}

// isVersionUnavailable reports whether the requested version is not available, so that the reflector has to
// request another one.
func isVersionUnavailable(err error) bool {
	return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) ||
		apierrors.HasStatusCause(err, metav1.CauseTypeResourceVersionTooLarge)
}

// delta contains only the parts of an object that weir needs, so that a list of deltas
// takes a fraction of the memory of the objects.
type delta struct {
	name types.NamespacedName
	// apply stores them.
	apply func()
}

// GetObjectKind and DeepCopyObject make delta a runtime.Object, as client-go
// requires.
func (*delta) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

func (c *delta) DeepCopyObject() runtime.Object { return &delta{c.name, c.apply} }

// deltaList is a page of a list.
type deltaList struct {
	metav1.ListMeta
	Items []runtime.Object
}

func (*deltaList) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

func (l *deltaList) DeepCopyObject() runtime.Object {
	return &deltaList{l.ListMeta, slices.Clone(l.Items)}
}
