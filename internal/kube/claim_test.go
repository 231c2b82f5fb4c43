package kube

import (
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// second allows another installation in the namespace, which is called "second", and returns the
// change of Config for it.
func (p *testNamespace) second(t *testing.T) func(*Config) {
	kubeconfig := p.account(t, "second", p.namespace, append(functionRules(p.namespace, "second"), ownRules("second")...))
	return func(c *Config) {
		c.Kubeconfig, c.Lease, c.Identity, c.Peers = kubeconfig, "second", "second-0", "app.kubernetes.io/instance=second"
	}
}

// Of two installations in a namespace only the first one serves, and both say so. The other takes
// over when the claim of the first one is deleted, as by helm uninstall.
func TestTwoInstallations(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, deployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	ref, other := p.ref("f"), p.second(t)
	first := p.start(t).waitSynced(t)
	first.function(t, ref)
	second := p.start(t, other).waitSynced(t)
	if second.fleet.Len() != 0 {
		t.Error("both serve the function")
	}
	if text := second.Conflict(p.namespace); !strings.Contains(text, p.namespace+"/weir") || second.Conflict("") != text || first.Conflict("") != "" {
		t.Errorf("conflict: %q, of the first: %q", text, first.Conflict(""))
	}
	if err := second.Wake(t.Context(), ref, 1); err == nil {
		t.Error("the second one scales the function")
	}
	replica := p.start(t).waitSynced(t) // of the first installation
	replica.function(t, ref)
	eventually(t, "log lines", func() bool {
		return len(second.log.matching("level=WARN", "leaves it alone", p.namespace+"/weir", "uninstall one")) == 1 &&
			len(first.log.matching("level=WARN", "also configured", p.namespace+"/second")) == 1
	})
	eventually(t, "Events of both", func() bool { return len(p.events(t, "SeveralWeirs")) == 2 })

	first.stop()
	replica.stop()
	if second.fleet.Len() != 0 {
		t.Error("took over as soon as the first one stopped, which may be a restart")
	}
	must(t, p.admin.CoordinationV1().Leases(p.namespace).Delete(t.Context(), claimName(p.namespace, "weir"), metav1.DeleteOptions{}))
	eventually(t, "the second one to take over", func() bool { return second.fleet.Get(ref) != nil && second.Conflict("") == "" })
	must(t, second.Wake(t.Context(), ref, 1))

	back := p.start(t).waitSynced(t)
	if back.fleet.Len() != 0 || second.fleet.Get(ref) == nil {
		t.Error("the first one has taken the namespace back")
	}
}

// An installation that has crashed loses the namespace after its claim has expired.
func TestExpiredClaim(t *testing.T) {
	if testing.Short() {
		t.Skip("takes 40 s")
	}
	t.Parallel()
	p := newTestNamespace(t, deployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	other := p.second(t)
	p.start(t).waitSynced(t).stop()
	second := p.start(t, other).waitSynced(t)
	if second.fleet.Len() != 0 {
		t.Error("took over at once")
	}
	eventually(t, "the second one to take over", func() bool { return second.fleet.Get(p.ref("f")) != nil })
}

// A claim that was deleted by mistake is written again.
func TestDeletedClaim(t *testing.T) {
	if testing.Short() {
		t.Skip("takes 10 s")
	}
	t.Parallel()
	p := newTestNamespace(t, deployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l := p.start(t).waitSynced(t)
	leases, name := p.admin.CoordinationV1().Leases(p.namespace), claimName(p.namespace, "weir")
	must(t, leases.Delete(t.Context(), name, metav1.DeleteOptions{}))
	eventually(t, "the claim exists again", func() bool {
		l.function(t, p.ref("f")) // it is served meanwhile
		_, err := leases.Get(t.Context(), name, metav1.GetOptions{})
		return err == nil
	})
}

// Without the permission to read or write claims weir serves nevertheless.
func TestClaimsWithoutPermission(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, deployments, func(rules []rbacv1.PolicyRule) (rest []rbacv1.PolicyRule) {
		for _, r := range rules {
			if r.Resources[0] != "leases" {
				rest = append(rest, r)
			}
		}
		return rest
	})
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	p.start(t).waitSynced(t).function(t, p.ref("f"))
}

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
		{"alone", "fn", lease("fn", "a.weir", claimOne, 1, 1), nil, true},
		{"older", "fn", lease("fn", "a.weir", claimOne, 9, 1), []*coordinationv1.Lease{lease("fn", "b.weir", claimOne, 5, 1)}, true},
		{"younger", "fn", lease("fn", "a.weir", claimOne, 3, 1), []*coordinationv1.Lease{lease("fn", "b.weir", claimOne, 5, 1)}, false},
		{"the other is long gone", "fn", lease("fn", "a.weir", claimOne, 3, 1), []*coordinationv1.Lease{lease("fn", "b.weir", claimOne, time.Hour, time.Hour)}, true},
		{"the other has never run", "fn", lease("fn", "a.weir", claimOne, 3, 1), []*coordinationv1.Lease{{ObjectMeta: metav1.ObjectMeta{Namespace: "fn", Name: "functions.b.weir"}}}, true},
		{"all, but the other is configured for this one", client.AllNamespaces, lease("a", "a.weir", claimAll, 9, 1), []*coordinationv1.Lease{lease("fn", "b.weir", claimOne, 5, 1)}, false},
		{"all, and the other is configured for another one", client.AllNamespaces, lease("a", "a.weir", claimAll, 9, 1), []*coordinationv1.Lease{lease("x", "b.weir", claimOne, 50, 1)}, true},
		{"two for all", client.AllNamespaces, lease("a", "a.weir", claimAll, 3, 1), []*coordinationv1.Lease{lease("b", "b.weir", claimAll, 5, 1)}, false},
	} {
		l := newClaims(Config{Namespace: "a", Lease: "weir"}, []string{c.scope}, nil)
		l.onChange = func() {}
		names := map[types.NamespacedName]bool{client.NameOf(c.own): true}
		for _, other := range c.others {
			l.put(other)
			names[client.NameOf(other)] = true
		}
		l.put(c.own)
		if l.serves("fn") {
			t.Errorf("%s: serves before all claims are known", c.name)
		}
		l.store(c.scope, nil).Retain(names)
		if l.serves("fn") != c.want || (l.conflict("fn") == "") != c.want {
			t.Errorf("%s: serves: %t, conflict %q", c.name, l.serves("fn"), l.conflict("fn"))
		}
	}
}

// The chart creates the Lease. It is no claim until weir has written it.
func TestLeaseOfTheChart(t *testing.T) {
	l := newClaims(Config{Namespace: "fn", Lease: "weir"}, []string{"fn"}, nil)
	l.onChange = func() {}
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: "fn", Name: "functions.fn.weir", ResourceVersion: "1"}}
	l.put(lease)
	l.store("fn", nil).Retain(map[types.NamespacedName]bool{client.NameOf(lease): true})
	if l.serves("fn") {
		t.Error("serves without a claim")
	}
	lease = l.renewal("fn", l.all[client.NameOf(lease)])
	lease.ResourceVersion = "2"
	if l.put(lease); !l.serves("fn") {
		t.Error("does not serve after its claim was written")
	}
}
