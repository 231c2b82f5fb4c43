package client

import (
	"maps"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Store says which objects of a resource weir reads, and where they go. It is the store of a reflector,
// which passes it objects from a watch and deltas from a list.
// An informer would keep whole objects, where weir needs a few fields.
type Store[T any] struct {
	// Resource is the name in RBAC rules.
	Resource string
	// Scope is a namespace, or AllNamespaces.
	Scope          string
	Labels, Fields string // selectors
	// Read takes what weir needs from an object, and returns the function that stores it.
	Read   func(*T) (apply func())
	Remove func(types.NamespacedName)
	// Stored returns the names of the stored objects. It may include those of other scopes.
	Stored func() []types.NamespacedName
	// OnListed, if not nil, is called after a complete list was applied.
	OnListed func()
	// OnDenied, if not nil, is called if weir may read the namespace, but has never been allowed to list the resource.
	OnDenied func()
	// EmptyIfDenied: in that case weir assumes that there are no objects. Without either, it waits for the permission.
	EmptyIfDenied bool
	// OnStale, if not nil, is told whether the objects stay in their last known state because a request is denied.
	OnStale func(bool)
}

// Add stores an object of the type *T.
func (s Store[T]) Add(o any) error { s.Read(o.(*T))(); return nil }

// Update is the same as Add.
func (s Store[T]) Update(o any) error { return s.Add(o) }

// Delete removes an object.
func (s Store[T]) Delete(o any) error { s.Remove(NameOf(o.(metav1.Object))); return nil }

// Resync does nothing.
func (s Store[T]) Resync() error { return nil }

// Replace applies a complete list.
func (s Store[T]) Replace(all []any, _ string) error {
	listed := make(map[types.NamespacedName]bool, len(all))
	for _, o := range all {
		c := o.(*delta)
		listed[c.name] = true
		c.apply()
	}
	s.Retain(listed)
	return nil
}

// Retain removes the objects of the scope that are not in a complete list: the watch has missed their
// deletion. It cannot go by the objects that it has seen, because weir also stores those that it writes.
func (s Store[T]) Retain(listed map[types.NamespacedName]bool) {
	for _, name := range s.Stored() {
		if !listed[name] && (s.Scope == AllNamespaces || s.Scope == name.Namespace) {
			s.Remove(name)
		}
	}
	if s.OnListed != nil {
		s.OnListed()
	}
}

// LockedKeysFunc returns a function that reads the names in a map while it holds mu.
func LockedKeysFunc[V any](mu *sync.Mutex, objects map[types.NamespacedName]V) func() []types.NamespacedName {
	return func() []types.NamespacedName {
		mu.Lock()
		defer mu.Unlock()
		return slices.Collect(maps.Keys(objects))
	}
}

// NameOf returns the namespace and name of an object.
func NameOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}
