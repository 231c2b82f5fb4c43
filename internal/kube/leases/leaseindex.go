package leases

import (
	"iter"

	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
)

// leaseIndex stores Leases so that those of one namespace are found without looking at the others.
type leaseIndex struct {
	byNamespace map[string]map[string]*namespaceLease
	// wide has those among them that cover all namespaces.
	wide map[types.NamespacedName]*namespaceLease
}

func newLeaseIndex() leaseIndex {
	return leaseIndex{byNamespace: map[string]map[string]*namespaceLease{}, wide: map[types.NamespacedName]*namespaceLease{}}
}

// get returns nil if there is no such Lease.
func (x leaseIndex) get(name types.NamespacedName) *namespaceLease {
	return x.byNamespace[name.Namespace][name.Name]
}

func (x leaseIndex) put(it *namespaceLease) {
	name := client.NameOf(it.lease)
	if x.byNamespace[name.Namespace] == nil {
		x.byNamespace[name.Namespace] = map[string]*namespaceLease{}
	}
	x.byNamespace[name.Namespace][name.Name] = it
	delete(x.wide, name)
	if it.coversAllNamespaces() {
		x.wide[name] = it
	}
}

func (x leaseIndex) delete(name types.NamespacedName) {
	delete(x.wide, name)
	delete(x.byNamespace[name.Namespace], name.Name)
	if len(x.byNamespace[name.Namespace]) == 0 {
		delete(x.byNamespace, name.Namespace)
	}
}

// in returns the Leases that are stored in a namespace, or in client.AllNamespaces.
func (x leaseIndex) in(namespace string) iter.Seq[*namespaceLease] {
	namespaces := x.byNamespace
	if namespace != client.AllNamespaces {
		namespaces = map[string]map[string]*namespaceLease{namespace: x.byNamespace[namespace]}
	}
	return func(yield func(*namespaceLease) bool) {
		for _, leases := range namespaces {
			for _, it := range leases {
				if !yield(it) {
					return
				}
			}
		}
	}
}
