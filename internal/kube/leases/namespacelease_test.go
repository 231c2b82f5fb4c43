package leases

import (
	"fmt"
	"math/rand/v2"
	"slices"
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
		l.OnChange = func(string) {}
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

// newLease returns a Lease that was just renewed.
func newLease(namespace, installation, component string, acquired time.Time, version int) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:       namespace,
			Name:            "functions." + installation,
			Labels:          map[string]string{componentLabel: component},
			ResourceVersion: fmt.Sprint(version),
		},
		Spec: coordinationv1.LeaseSpec{AcquireTime: new(metav1.NewMicroTime(acquired)), RenewTime: new(metav1.NowMicro())},
	}
}

// If a change were missed, two installations would scale the same functions.
func TestEveryChangeOfOwnerIsReported(t *testing.T) {
	namespaces := []string{"a", "b", "c"}
	for _, scopes := range [][]string{namespaces, {client.AllNamespaces}} {
		l := NewNamespaceOwnership(Config{Namespace: "a", Lease: "weir"}, scopes)
		served, changes := map[string]bool{}, 0
		l.OnChange = func(changed string) {
			for _, namespace := range namespaces {
				isReported := changed == namespace || changed == client.AllNamespaces
				if isReported && served[namespace] != l.Serves(namespace) {
					served[namespace] = !served[namespace]
					changes++
				}
			}
		}
		random := rand.New(rand.NewPCG(1, 1))
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		for step := range 5000 {
			acquired := time.Now().Add(-time.Duration(random.IntN(1000)) * time.Hour)
			lease := newLease(pick(namespaces...), pick("a.weir", "b.weir", "c.weir"), pick(componentOneNamespace, componentAllNamespaces), acquired, step)
			scope := l.ScopeOf(lease.Namespace)
			action := pick("put", "remove", "list", "wait", "wait")
			switch action {
			case "put":
				l.Put(lease)
			case "remove":
				l.remove(client.NameOf(lease))
			case "list":
				l.markListed(scope)
			case "wait":
				l.countMissedRenewals(scope)
			}
			for _, namespace := range namespaces {
				if served[namespace] != l.Serves(namespace) {
					t.Fatalf("scopes %q, step %d (%s %v): the new owner of %s was not reported", scopes, step, action, lease.ObjectMeta, namespace)
				}
			}
		}
		if changes < 100 {
			t.Errorf("scopes %q: only %d changes were tested", scopes, changes)
		}
	}
}

// Otherwise a long list of namespaces stalls the installation that has it, and also one for all namespaces beside it.
func TestRenewalConcernsOnlyItsNamespace(t *testing.T) {
	for _, c := range []struct {
		scopes       []string
		installation string
	}{
		{[]string{"x", "y"}, "a.weir"},
		{[]string{"x", "y"}, "b.weir"},
		{[]string{client.AllNamespaces}, "b.weir"},
	} {
		l := NewNamespaceOwnership(Config{Namespace: "a", Lease: "weir"}, c.scopes)
		var changed []string
		l.OnChange = func(namespace string) { changed = append(changed, namespace) }
		for version := range 2 {
			l.Put(newLease("x", c.installation, componentOneNamespace, time.Now(), version))
		}
		if !slices.Equal(changed, []string{"x", "x"}) {
			t.Errorf("%+v: reported %q, want only x", c, changed)
		}
	}
}

// The chart creates the Lease. It does not count until weir has written it.
func TestLeaseOfTheChart(t *testing.T) {
	l := NewNamespaceOwnership(Config{Namespace: "fn", Lease: "weir"}, []string{"fn"})
	l.OnChange = func(string) {}
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: "fn", Name: "functions.fn.weir", ResourceVersion: "1"}}
	l.Put(lease)
	l.Store("fn", nil).Retain(map[types.NamespacedName]bool{client.NameOf(lease): true})
	if l.Serves("fn") {
		t.Error("serves without a Lease of its own")
	}
	lease = l.renewedLease("fn", l.all.get(client.NameOf(lease)))
	lease.ResourceVersion = "2"
	if l.Put(lease); !l.Serves("fn") {
		t.Error("does not serve after its Lease was written")
	}
}
