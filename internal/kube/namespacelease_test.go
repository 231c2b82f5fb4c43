package kube

import (
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
//
//test:slow
func TestTwoInstallations(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	ref, other := p.ref("f"), p.second(t)
	first := p.start(t).waitSynced(t)
	first.wantServed(t, ref)
	second := p.start(t, other).waitSynced(t)
	if second.fleet.Len() != 0 {
		t.Error("both serve the function")
	}
	if text := second.WhyNotServed(p.namespace); !strings.Contains(text, p.namespace+"/weir") || second.WhyNotServed("") != text || first.WhyNotServed("") != "" {
		t.Errorf("conflict: %q, of the first: %q", text, first.WhyNotServed(""))
	}
	if err := second.Wake(t.Context(), ref, 1); err == nil {
		t.Error("the second one scales the function")
	}
	replica := p.start(t).waitSynced(t) // of the first installation
	replica.wantServed(t, ref)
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
	must(t, p.admin.CoordinationV1().Leases(p.namespace).Delete(t.Context(), "functions."+p.namespace+".weir", metav1.DeleteOptions{}))
	eventually(t, "the second one to take over", func() bool { return second.fleet.Get(ref) != nil && second.WhyNotServed("") == "" })
	must(t, second.Wake(t.Context(), ref, 1))

	back := p.start(t).waitSynced(t)
	if back.fleet.Len() != 0 || second.fleet.Get(ref) == nil {
		t.Error("the first one has taken the namespace back")
	}
}

// An installation that has crashed loses the namespace after its claim has expired.
//
//test:slow
func TestExpiredClaim(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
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
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l := p.start(t).waitSynced(t)
	leases, name := p.admin.CoordinationV1().Leases(p.namespace), "functions."+p.namespace+".weir"
	must(t, leases.Delete(t.Context(), name, metav1.DeleteOptions{}))
	eventually(t, "the claim exists again", func() bool {
		l.wantServed(t, p.ref("f"))
		_, err := leases.Get(t.Context(), name, metav1.GetOptions{})
		return err == nil
	})
}

// Without the permission to read or write claims weir serves nevertheless.
//
//test:slow
func TestClaimsWithoutPermission(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) (rest []rbacv1.PolicyRule) {
		for _, r := range rules {
			if r.Resources[0] != "leases" {
				rest = append(rest, r)
			}
		}
		return rest
	})
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	p.start(t).waitSynced(t).wantServed(t, p.ref("f"))
}
