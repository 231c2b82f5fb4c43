package leases

import (
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
)

func TestPrecedenceOfClaims(t *testing.T) {
	now := time.Now()
	lease := func(ns, install, component string, acquired, renewed time.Duration) *coordinationv1.Lease {
		a, r := metav1.NewMicroTime(now.Add(-acquired)), metav1.NewMicroTime(now.Add(-renewed))
		return &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: "functions." + install, Labels: map[string]string{componentLabel: component}},
			Spec:       coordinationv1.LeaseSpec{AcquireTime: &a, RenewTime: &r},
		}
	}
	for _, c := range []struct {
		name   string
		scope  string
		own    *coordinationv1.Lease
		others []*coordinationv1.Lease
		want   bool
	}{
		{"alone", "fn", lease("fn", "a.weir", componentOneNamespace, 1, 1), nil, true},
		{"older", "fn", lease("fn", "a.weir", componentOneNamespace, 9, 1), []*coordinationv1.Lease{lease("fn", "b.weir", componentOneNamespace, 5, 1)}, true},
		{"younger", "fn", lease("fn", "a.weir", componentOneNamespace, 3, 1), []*coordinationv1.Lease{lease("fn", "b.weir", componentOneNamespace, 5, 1)}, false},
		{"the other is long gone", "fn", lease("fn", "a.weir", componentOneNamespace, 3, 1), []*coordinationv1.Lease{lease("fn", "b.weir", componentOneNamespace, time.Hour, time.Hour)}, true},
		{"the other has never run", "fn", lease("fn", "a.weir", componentOneNamespace, 3, 1), []*coordinationv1.Lease{{ObjectMeta: metav1.ObjectMeta{Namespace: "fn", Name: "functions.b.weir"}}}, true},
		{"all, but the other is configured for this one", client.AllNamespaces, lease("a", "a.weir", componentAllNamespaces, 9, 1), []*coordinationv1.Lease{lease("fn", "b.weir", componentOneNamespace, 5, 1)}, false},
		{"all, and the other is configured for another one", client.AllNamespaces, lease("a", "a.weir", componentAllNamespaces, 9, 1), []*coordinationv1.Lease{lease("x", "b.weir", componentOneNamespace, 50, 1)}, true},
		{"two for all", client.AllNamespaces, lease("a", "a.weir", componentAllNamespaces, 3, 1), []*coordinationv1.Lease{lease("b", "b.weir", componentAllNamespaces, 5, 1)}, false},
	} {
		l := NewNamespaceOwnership(Config{Namespace: "a", Lease: "weir"}, []string{c.scope})
		l.OnChange = func() {}
		names := map[types.NamespacedName]bool{client.NameOf(c.own): true}
		for _, other := range c.others {
			l.Put(other)
			names[client.NameOf(other)] = true
		}
		l.Put(c.own)
		if l.Serves("fn") {
			t.Errorf("%s: serves before all Leases are known", c.name)
		}
		l.Store(c.scope, nil).Retain(names)
		if l.Serves("fn") != c.want || (l.Conflict("fn") == "") != c.want {
			t.Errorf("%s: serves: %t, conflict %q", c.name, l.Serves("fn"), l.Conflict("fn"))
		}
	}
}

// The chart creates the Lease. It does not count until weir has written it.
func TestLeaseOfTheChart(t *testing.T) {
	l := NewNamespaceOwnership(Config{Namespace: "fn", Lease: "weir"}, []string{"fn"})
	l.OnChange = func() {}
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: "fn", Name: "functions.fn.weir", ResourceVersion: "1"}}
	l.Put(lease)
	l.Store("fn", nil).Retain(map[types.NamespacedName]bool{client.NameOf(lease): true})
	if l.Serves("fn") {
		t.Error("serves without a Lease of its own")
	}
	lease = l.renewedLease("fn", l.all[client.NameOf(lease)])
	lease.ResourceVersion = "2"
	if l.Put(lease); !l.Serves("fn") {
		t.Error("does not serve after its Lease was written")
	}
}
