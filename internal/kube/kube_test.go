package kube

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/scale/providertest"
)

func TestMain(m *testing.M) {
	if os.Getenv(asChild) != "" {
		childWeir()
		return
	}
	client.RedirectKlog(slog.New(slog.DiscardHandler)) // klog's logger is global and would outlive the first test
	code := m.Run()
	if shared.c != nil {
		shared.c.close()
	}
	os.Exit(code)
}

// conform runs the conformance tests against a real API server, with the
// permissions that the chart gives weir.
func conform(t *testing.T, kind string) {
	realCluster(t)
	providertest.Run(t, func(t *testing.T) providertest.Subject {
		p := newTestNamespace(t, kind)
		return providertest.Subject{
			Namespace: p.namespace, Several: true, Unordered: kind == kindStatefulSets, WaitTimeout: waitTimeout,
			New:  func(t *testing.T) providertest.Provider { return p.weir(t) },
			Make: p.make, Remove: p.remove, ReplaceSettings: p.replaceSettings, Resize: p.resize,
			Running: p.podCount, Restart: p.restart,
			Writes: func(t *testing.T, ref function.Ref) []providertest.Write {
				meta, _ := p.get(t, ref.Name)
				return p.writes.read(t, meta)
			},
			// client-go's idle connections, and goroutines of the test itself.
			Ignore: []string{"net/http", "golang.org/x/net/http2", "nodeAgent", "informers", "tools/cache.(*processorListener)"},
		}
	})
}

//test:slow
func TestConformanceDeployments(t *testing.T) { conform(t, kindDeployments) }

//test:slow
func TestConformanceStatefulSets(t *testing.T) { conform(t, kindStatefulSets) }

func TestInvalidConfig(t *testing.T) {
	good := Config{Namespace: "ns", Identity: "weir-0"}
	for _, c := range []struct {
		change func(*Config)
		want   string
	}{
		{func(c *Config) {}, ""},
		{func(c *Config) { c.Namespace = "" }, "namespace"},
		{func(c *Config) { c.Identity = "" }, "name"},
		{func(c *Config) { c.Peers = "a in (" }, "selector"},
		{func(c *Config) { c.Namespaces = []string{"ok", "Not OK"} }, `"Not OK"`},
		{func(c *Config) { c.Namespaces = []string{""} }, "namespace"},
	} {
		cfg := good
		c.change(&cfg)
		_, err := New(cfg)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, expected an error with %q", cfg, err, c.want)
		}
	}
	for _, c := range []struct{ given, want []string }{
		{nil, []string{"ns"}},
		{[]string{"b", "a", "b"}, []string{"b", "a"}},
		{[]string{"a", "*"}, []string{client.AllNamespaces}},
	} {
		cfg := good
		cfg.Namespaces = c.given
		p, err := New(cfg)
		if err != nil || !slices.Equal(p.scopes, c.want) {
			t.Errorf("namespaces %q: watching %q, %v", c.given, p.scopes, err)
		}
	}
}

// This test must not run in parallel: its provider would also serve the namespaces of other tests,
// and send Events about their functions.
//
//test:slow
func TestAllNamespaces(t *testing.T) {
	p, q := newTestNamespace(t, kindDeployments), newTestNamespace(t, kindDeployments)
	meta := metav1.ObjectMeta{Name: "weir-" + p.namespace}
	_, err := p.admin.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: meta, Rules: functionRules(p.namespace, "weir")}, metav1.CreateOptions{})
	must(t, err)
	_, err = p.admin.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: meta.Name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: "weir", Namespace: p.namespace}},
	}, metav1.CreateOptions{})
	must(t, err)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	q.make(t, providertest.Function{Name: "f", Settings: settings("weir/max", "3")})
	q.make(t, providertest.Function{Name: "no", Settings: map[string]string{}})
	all := p.start(t, func(c *Config) { c.Namespaces = []string{"*"} }).waitSynced(t)
	two := p.start(t, func(c *Config) { c.Namespaces = []string{p.namespace, q.namespace} }).waitSynced(t)
	for _, l := range []*testProvider{all, two} {
		l.wantServed(t, p.ref("f"))
		if n := l.function(t, q.ref("f")).Spec.Max; n != 3 || l.fleet.Get(q.ref("no")) != nil {
			t.Errorf("other namespace: max %d, misconfigured object published: %t", n, l.fleet.Get(q.ref("no")) != nil)
		}
		must(t, l.Wake(t.Context(), q.ref("f"), 1))
		eventually(t, "its pod", func() bool { return len(l.function(t, q.ref("f")).Pods) == 1 })
	}
	q.remove(t, q.ref("f"))
	for _, l := range []*testProvider{all, two} {
		eventually(t, "removal", func() bool { return l.fleet.Get(q.ref("f")) == nil })
	}
}

// A missing permission is logged once, with what to do about it. Everything that does not need
// it works, and the rest works once the permission is granted.
//
//test:slow
func TestMissingPermissions(t *testing.T) {
	for _, c := range []struct {
		resource, verb, named string
		needed                bool
	}{
		{"pods", "list", "list pods", true},
		{"deployments", "list", "list deployments.apps", true},
		{"statefulsets", "watch", "", false},
		{"horizontalpodautoscalers", "list", "list horizontalpodautoscalers.autoscaling", false},
		{"replicasets", "list", "", false},
		{"services", "list", "list services", false},
		{"deployments/scale", "update", "update deployments.apps/scale", false},
		{"leases", "create", "create leases.coordination.k8s.io", false},
		{"leases", "list", "list leases.coordination.k8s.io", false},
		{"events", "create", "create events", false},
		{"pods/status", "patch", "patch pods/status", false},
	} {
		t.Run(c.verb+" "+strings.ReplaceAll(c.resource, "/", "."), func(t *testing.T) {
			t.Parallel()
			named := c.named
			if named == "" {
				named = c.verb + " " + c.resource + ".apps"
			}
			p := newTestNamespace(t, kindDeployments, without(c.resource, c.verb))
			p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
			l, ref := p.start(t), p.ref("f")
			logged := func() bool {
				return len(l.log.matching("permission denied", named, p.namespace, "may "+c.verb)) > 0
			}
			if !c.needed {
				l.waitSynced(t)
				// The log line follows when requests have been denied for ForbiddenGracePeriod. On a busy
				// machine that needs more requests.
				const maxRequests = 20
				switch c.resource + " " + c.verb {
				case "deployments/scale update":
					for i := 0; i < maxRequests && !logged(); i++ {
						time.Sleep(client.ForbiddenGracePeriod / 2)
						err := l.Scale(t.Context(), ref, 2, "")
						if !errors.Is(err, function.ErrForbidden) || !strings.Contains(err.Error(), p.namespace) {
							t.Errorf("Scale: %v, expected %v and the namespace", err, function.ErrForbidden)
						}
					}
				case "events create":
					for i := 0; i < maxRequests && !logged(); i++ {
						time.Sleep(client.ForbiddenGracePeriod / 2)
						l.Event(ref, function.Event{Reason: "Test", Message: fmt.Sprint(i)})
					}
				case "pods/status patch":
					eventually(t, "a pod", func() bool { return len(l.function(t, ref).Pods) == 1 })
					for i := 0; i < maxRequests && !logged(); i++ {
						time.Sleep(client.ForbiddenGracePeriod / 2)
						if err := l.ProtectPods(t.Context(), ref, map[string]int{l.function(t, ref).Pods[0].Name: 1}); !errors.Is(err, function.ErrForbidden) {
							t.Errorf("ProtectPods: %v, expected %v", err, function.ErrForbidden)
						}
					}
				}
			}
			eventually(t, "a log line", logged)
			if c.needed && l.fleet.Get(ref) != nil {
				t.Error("published a function without having read everything")
			}
			role, err := p.admin.RbacV1().Roles(p.namespace).Get(t.Context(), "weir", metav1.GetOptions{})
			must(t, err)
			role.Rules = append(functionRules(p.namespace, "weir"), ownRules("weir")...)
			_, err = p.admin.RbacV1().Roles(p.namespace).Update(t.Context(), role, metav1.UpdateOptions{})
			must(t, err)
			l.waitSynced(t)
			eventually(t, "leading", l.IsLeader)
			if c.resource == "deployments/scale" {
				eventually(t, "scaling", func() bool { return l.Scale(t.Context(), ref, 2, "") == nil })
			}
			if n := len(l.log.matching("level=WARN", named)); n != 1 {
				t.Errorf("%d warnings, expected one:\n%s", n, strings.Join(l.log.all(), "\n"))
			}
		})
	}
}

// While the API server is down weir keeps its state and logs one warning.
// Afterwards it catches up.
//
//test:slow
func TestAPIServerRestart(t *testing.T) {
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
	p.make(t, providertest.Function{Name: "g", Settings: settings()})
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	eventually(t, "leading", l.IsLeader)
	eventually(t, "a pod", func() bool { pods := l.function(t, ref).Pods; return len(pods) == 1 && pods[0].Addr != "" })
	before := l.function(t, ref)

	restart := p.stopServer(t)
	if err := l.Wake(t.Context(), p.ref("g"), 1); !errors.Is(err, function.ErrUnavailable) {
		t.Errorf("Wake: %v, expected %v", err, function.ErrUnavailable)
	}
	eventually(t, "the Lease to expire", func() bool { return !l.IsLeader() })
	late := p.start(t) // started while the API server is down
	eventually(t, "a log line", func() bool { return len(late.log.matching("API server unavailable")) == 1 })
	if got := l.function(t, ref); got != before {
		t.Errorf("the function changed to %+v", got)
	}
	restart()

	p.resize(t, ref, 2)
	for _, weir := range []*testProvider{l, late.waitSynced(t)} {
		eventually(t, "the changes made meanwhile", func() bool {
			fn := weir.function(t, ref)
			return fn.Replicas == 2 && len(fn.Pods) == 2
		})
	}
	must(t, l.Wake(t.Context(), p.ref("g"), 1))
	eventually(t, "one leader", func() bool { return l.IsLeader() != late.IsLeader() })
	for name, weir := range map[string]*testProvider{"first": l, "late": late} {
		if n := len(weir.log.matching("level=WARN")); n != 1 {
			t.Errorf("the %s one: %d warnings:\n%s", name, n, strings.Join(weir.log.all(), "\n"))
		}
		if n := len(weir.log.matching("available again")); n != 1 {
			t.Errorf("the %s one logged %d times that the server is available again", name, n)
		}
	}
}

// TestRulesAreMinimal compares the rules with the audit log. The conformance
// tests show that no permission is missing.
//
//test:slow
func TestRulesAreMinimal(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	for _, kind := range []string{kindDeployments, kindStatefulSets} {
		p.kind = kind
		name := strings.ToLower(kind)
		p.make(t, providertest.Function{Name: name, Settings: settings()})
	}
	l := p.start(t).waitSynced(t)
	eventually(t, "leading", l.IsLeader)
	for _, kind := range []string{"deployment", "statefulset"} {
		ref := p.ref(kind)
		must(t, l.Scale(t.Context(), ref, 2, ""))
		eventually(t, "pods of "+kind, func() bool { return len(l.function(t, ref).Pods) == 2 })
		// Provoke conflicts until weir has to read the object again.
		n := 2
		eventually(t, "a read after a conflict", func() bool {
			n = 5 - n
			for range 5 {
				p.touchStatus(t, kind, ref)
			}
			if err := l.Scale(t.Context(), ref, n, l.function(t, ref).Version); err != nil && !errors.Is(err, function.ErrConflict) {
				t.Error(err)
			}
			return len(p.audit(t, "system:serviceaccount:"+p.namespace+":weir", `"verb":"get"`, kind+"s")) > 0
		})
		for range 2 { // the second one only increases the count
			l.Event(ref, function.Event{Reason: "Test", Message: "The same twice."})
		}
	}
	eventually(t, "a patch of a busy pod", func() bool {
		busy := map[string]int{}
		for _, name := range podNames(l.fleet, p.ref("deployment")) {
			busy[name] = 3
		}
		must(t, l.ProtectPods(t.Context(), p.ref("deployment"), busy))
		return len(p.audit(t, "system:serviceaccount:"+p.namespace+":weir", `"verb":"patch"`, `"subresource":"status"`)) > 0
	})
	eventually(t, "an Event with a count", func() bool { return len(p.events(t, "Test")) == 2 && p.events(t, "Test")[0].Count == 2 })
	p.kind = kindDeployments
	p.make(t, providertest.Function{Name: "f", Replicas: 1, Settings: settings()})
	eventually(t, "the first version", func() bool {
		d, err := p.admin.AppsV1().Deployments(p.namespace).Get(t.Context(), "f", metav1.GetOptions{})
		return err == nil && d.Status.AvailableReplicas == 1
	})
	deployBadVersion(t, p, "")
	eventually(t, "the failure", func() bool {
		failNewPods(t, p)
		return len(podNames(l.fleet, p.ref("f"))) == 2 && l.function(t, p.ref("f")).FailedVersion.Cause != ""
	})
	p.resize(t, p.ref("f"), 8)
	eventually(t, "more pods of the old version", func() bool {
		failNewPods(t, p)
		return len(p.audit(t, "system:serviceaccount:"+p.namespace+":weir", `"verb":"update"`, "replicasets")) > 0
	})
	p.forbidPods(t)
	must(t, l.Scale(t.Context(), p.ref("statefulset"), 9, ""))
	eventually(t, "the reason for missing pods", func() bool { return l.function(t, p.ref("statefulset")).Reason != "" })
	l.stop()

	all := append(functionRules(p.namespace, "weir"), ownRules("weir")...)
	p.compareRules(t, all, all)
}

// compareRules compares the requests of weir's service account with its rules: all are allowed,
// and every one that is needed was sent.
func (p *testNamespace) compareRules(t *testing.T, allowed, needed []rbacv1.PolicyRule) {
	t.Helper()
	type use struct{ group, resource, verb string }
	uses := func(rules []rbacv1.PolicyRule) map[use]bool {
		all := map[use]bool{}
		for _, r := range rules {
			for _, resource := range r.Resources {
				for _, verb := range r.Verbs {
					all[use{r.APIGroups[0], resource, verb}] = true
				}
			}
		}
		return all
	}
	used := map[use]bool{}
	for _, line := range p.audit(t, "system:serviceaccount:"+p.namespace+":weir") {
		var entry struct {
			Verb           string
			ObjectRef      struct{ APIGroup, Resource, Subresource string }
			ResponseStatus struct{ Code int }
		}
		must(t, json.Unmarshal([]byte(line), &entry))
		resource := entry.ObjectRef.Resource
		if entry.ObjectRef.Subresource != "" {
			resource += "/" + entry.ObjectRef.Subresource
		}
		used[use{entry.ObjectRef.APIGroup, resource, entry.Verb}] = true
		if (entry.Verb == "update" || entry.Verb == "patch") && entry.ResponseStatus.Code == http.StatusCreated {
			used[use{entry.ObjectRef.APIGroup, resource, "create"}] = true
		}
	}
	for u := range used {
		if !uses(allowed)[u] {
			t.Errorf("used, but not in the rules: %v", u)
		}
	}
	for u := range uses(needed) {
		if !used[u] {
			t.Errorf("in the rules, but not used: %v", u)
		}
	}
}

// deploy/weir.yaml grants exactly the rules of this package. test/kube/e2e compares
// the file with the chart.
func TestManifestRules(t *testing.T) {
	f, err := os.Open("../../deploy/weir.yaml")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	want := map[string][]rbacv1.PolicyRule{"weir-functions": functionRules("weir", "weir"), "weir": ownRules("weir")}
	for decoder := yaml.NewYAMLOrJSONDecoder(f, 4096); ; {
		var role rbacv1.Role // objects of other kinds have no rules
		if err := decoder.Decode(&role); errors.Is(err, io.EOF) {
			break
		} else if err != nil && role.Kind == "Role" {
			t.Fatal(err)
		}
		if role.Kind != "Role" {
			continue
		}
		if !reflect.DeepEqual(role.Rules, want[role.Name]) {
			t.Errorf("role %s:\n%v\nwant\n%v", role.Name, role.Rules, want[role.Name])
		}
		delete(want, role.Name)
	}
	for name := range want {
		t.Errorf("no role %s", name)
	}
}

// If somebody steals weir's token, they must not be able to run a program of their own in the
// cluster, to read secrets, or to disturb the leader elections of others.
func TestPermissionsRunNoCode(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
	l := p.start(t).waitSynced(t)
	eventually(t, "a pod", func() bool { return len(l.function(t, p.ref("f")).Pods) == 1 })
	eventually(t, "leading", l.IsLeader)
	pod := l.function(t, p.ref("f")).Pods[0].Name
	must(t, l.ProtectPods(t.Context(), p.ref("f"), map[string]int{pod: 7}))

	config, err := clientcmd.BuildConfigFromFlags("", p.kubeconfig)
	must(t, err)
	stolen, err := kubernetes.NewForConfig(config)
	must(t, err)
	ctx, merge := t.Context(), types.MergePatchType
	other := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "other", Namespace: p.namespace}}
	_, err = p.admin.CoordinationV1().Leases(p.namespace).Create(ctx, other, metav1.CreateOptions{})
	must(t, err)
	image := []byte(`{"spec":{"containers":[{"name":"main","image":"example.test/evil:1"}]}}`)
	template := []byte(`{"spec":{"template":{"spec":{"containers":[{"name":"main","image":"example.test/evil:1"}]}}}}`)
	for what, attempt := range map[string]func() error{
		"change a pod": func() error {
			_, err := stolen.CoreV1().Pods(p.namespace).Patch(ctx, pod, types.StrategicMergePatchType, image, metav1.PatchOptions{})
			return err
		},
		"change a Deployment": func() error {
			_, err := stolen.AppsV1().Deployments(p.namespace).Patch(ctx, "f", types.StrategicMergePatchType, template, metav1.PatchOptions{})
			return err
		},
		"create a pod": func() error {
			_, err := stolen.CoreV1().Pods(p.namespace).Create(ctx, &corev1.Pod{}, metav1.CreateOptions{})
			return err
		},
		"add a container to a pod": func() error {
			_, err := stolen.CoreV1().Pods(p.namespace).Patch(ctx, pod, merge, []byte(`{"spec":{"ephemeralContainers":[]}}`), metav1.PatchOptions{}, "ephemeralcontainers")
			return err
		},
		"read secrets": func() error {
			_, err := stolen.CoreV1().Secrets(p.namespace).List(ctx, metav1.ListOptions{})
			return err
		},
		"change another Lease": func() error {
			_, err := stolen.CoordinationV1().Leases(p.namespace).Update(ctx, other, metav1.UpdateOptions{})
			return err
		},
		"create another Lease": func() error {
			_, err := stolen.CoordinationV1().Leases(p.namespace).Create(ctx, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "new"}}, metav1.CreateOptions{})
			return err
		},
	} {
		if err := attempt(); !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v, expected that it is forbidden", what, err)
		}
	}
	// What is allowed is the status, with which the API server stores no change of the spec.
	for _, kind := range []types.PatchType{types.StrategicMergePatchType, merge} {
		got, err := stolen.CoreV1().Pods(p.namespace).Patch(ctx, pod, kind, image, metav1.PatchOptions{}, "status")
		must(t, err)
		if image := got.Spec.Containers[0].Image; image != "example.test/f:1" || got.Annotations[deletionCostKey] != "7" {
			t.Errorf("image %s, deletion cost %q", image, got.Annotations[deletionCostKey])
		}
	}
}

// without takes a permission from weir's role.
func without(resource, verb string) func([]rbacv1.PolicyRule) []rbacv1.PolicyRule {
	return func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule {
		for i := range rules {
			if slices.Contains(rules[i].Resources, resource) {
				rules[i].Verbs = slices.DeleteFunc(rules[i].Verbs, func(v string) bool { return v == verb })
			}
		}
		return slices.DeleteFunc(rules, func(r rbacv1.PolicyRule) bool { return len(r.Verbs) == 0 })
	}
}
