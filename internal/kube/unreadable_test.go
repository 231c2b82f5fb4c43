package kube

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// grantTo gives the weir of another namespace its permissions in p.
func (p *testNamespace) grantTo(t *testing.T, home *testNamespace) (revoke func()) {
	t.Helper()
	rbac, meta := p.admin.RbacV1(), metav1.ObjectMeta{Name: "guest"}
	_, err := rbac.Roles(p.namespace).Update(t.Context(), &rbacv1.Role{
		ObjectMeta: meta, Rules: append(functionRules(home.namespace, "weir"), serviceRules()...),
	}, metav1.UpdateOptions{})
	must(t, err)
	_, err = rbac.RoleBindings(p.namespace).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: meta.Name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: "weir", Namespace: home.namespace}},
	}, metav1.CreateOptions{})
	must(t, err)
	return func() { must(t, rbac.RoleBindings(p.namespace).Delete(t.Context(), meta.Name, metav1.DeleteOptions{})) }
}

// guestSetup is a weir that also serves another namespace. There, web has a Service, and weir has scaled
// idle from 3 replicas to zero.
type guestSetup struct {
	home, other *testNamespace
	weir        *testProvider
	revoke      func()
	port        function.ServicePort // of web
}

func (g *guestSetup) configure(c *Config) {
	c.Namespaces, c.Services, c.Identity = []string{g.other.namespace, g.home.namespace}, AnnotatedServices, "weir-1"
}

func newGuestSetup(t *testing.T) *guestSetup {
	home, first := startWithServices(t)
	first.stop()
	other := newTestNamespace(t, kindDeployments)
	g := &guestSetup{home: home, other: other, revoke: other.grantTo(t, home)}
	home.make(t, providertest.Function{Name: "f", Settings: settings()})
	other.make(t, providertest.Function{Name: "idle", Settings: settings(), Replicas: 3})
	other.make(t, providertest.Function{Name: "web", Settings: settings("weir/service", "auto")})
	other.createService(t, "web", "web", corev1.ServicePort{Name: "http", Port: 8080})
	g.weir = home.start(t, g.configure).waitSynced(t)
	must(t, g.weir.Scale(t.Context(), other.ref("idle"), 0, ""))
	eventually(t, "the EndpointSlice", func() bool {
		list, err := other.admin.DiscoveryV1().EndpointSlices(other.namespace).List(t.Context(), metav1.ListOptions{})
		return err == nil && len(list.Items) == 1
	})
	g.port = g.weir.function(t, other.ref("web")).ServicePorts[0]
	return g
}

func (g *guestSetup) expectPort(t *testing.T) {
	t.Helper()
	if ports := g.weir.function(t, g.other.ref("web")).ServicePorts; len(ports) != 1 || ports[0] != g.port {
		t.Errorf("ports %v, want %v", ports, g.port)
	}
}

// expectReturn restores the permissions, and checks that nothing was forgotten.
func (g *guestSetup) expectReturn(t *testing.T) {
	t.Helper()
	g.other.replaceSettings(t, g.other.ref("idle"), nil)
	g.other.grantTo(t, g.home)
	eventually(t, "the function", func() bool {
		e := g.weir.fleet.Get(g.other.ref("web"))
		return e != nil && e.Function().ZeroBlocker.String() == "" && g.weir.WhyNotServed(g.other.namespace) == ""
	})
	g.expectPort(t)
	eventually(t, "the recorded replicas", func() bool { return g.other.replicas(t, "idle") == 3 })
}

//test:slow
func TestStartWithUnreadableNamespace(t *testing.T) {
	t.Parallel()
	g := newGuestSetup(t)
	g.revoke()
	eventually(t, "a denial", func() bool {
		_, err := g.weir.fetchScaleTarget(t.Context(), scaleTarget{ref: g.other.ref("web")})
		return errors.Is(err, function.ErrForbidden)
	})
	g.weir.stop()
	g.weir = g.home.start(t, g.configure).waitSynced(t)
	must(t, g.weir.Wake(t.Context(), g.home.ref("f"), 1))
	if one, all := g.weir.WhyNotServed(g.other.namespace), g.weir.WhyNotServed(""); !strings.Contains(one, "cannot read") || all != "" {
		t.Errorf("%q for the namespace, %q for all", one, all)
	}
	g.expectReturn(t)
}

//test:slow
func TestNamespaceBecomesUnreadable(t *testing.T) {
	g := newGuestSetup(t)
	g.revoke()
	g.home.stopServer(t)() // an open watch outlives its permission
	eventually(t, "the denials", func() bool {
		return len(g.weir.log.matching("permission denied", "services in namespace "+g.other.namespace)) > 0 &&
			strings.Contains(g.weir.function(t, g.other.ref("web")).ZeroBlocker.String(), "cannot read")
	})
	must(t, g.weir.Wake(t.Context(), g.home.ref("f"), 1))
	g.expectPort(t)
	g.expectReturn(t)
}

// With permissions for the whole cluster, weir can list such namespaces, but not claim them.
//
//test:slow
func TestStartWithDeletedNamespaces(t *testing.T) {
	t.Parallel()
	p, terminating := newTestNamespace(t, kindDeployments), newTestNamespace(t, kindDeployments)
	must(t, p.admin.CoreV1().Namespaces().Delete(t.Context(), terminating.namespace, metav1.DeleteOptions{}))
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l := p.start(t, func(c *Config) {
		c.Namespaces, c.Kubeconfig = []string{"deleted", terminating.namespace, p.namespace}, p.cluster.kubeconfig(p.namespace+"-admin", adminToken, "")
	}).waitSynced(t)
	must(t, l.Wake(t.Context(), p.ref("f"), 1))
}

//test:slow
func TestUninstallWithDeletedNamespace(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return append(rules, serviceRules()...) })
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	uninstall := func(namespaces ...string) error {
		cfg := p.config(t)
		cfg.Namespaces = namespaces
		weir, err := New(cfg)
		must(t, err)
		return errors.Join(weir.DeleteEndpointSlices(t.Context()), weir.StartFunctions(t.Context()))
	}
	must(t, uninstall("deleted", p.namespace))
	if n := p.replicas(t, "f"); n != 1 {
		t.Errorf("%d replicas, want 1", n)
	}
	if err := uninstall("deleted"); !errors.Is(err, function.ErrForbidden) {
		t.Errorf("without any permission: %v", err)
	}
}
