package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// A manifest is an object as the API server returns it.
type manifest struct {
	Kind, APIVersion string
	Metadata         struct {
		Name, Namespace string
		Labels          map[string]string
	}
	Rules   []rule
	RoleRef struct{ Kind, Name string }
	Spec    json.RawMessage
	Data    map[string]string
}

type rule struct{ APIGroups, Resources, Verbs []string }

// dryRun returns the objects of a text as the API server would store them.
func (c *cluster) dryRun(t *testing.T, namespace, text string) (all []manifest) {
	t.Helper()
	// kubectl accepts the objects of one namespace at a time.
	in := map[string]string{}
	for document := range strings.SplitSeq(text, "\n---\n") {
		at := namespace
		if _, after, ok := strings.Cut(document, "\n  namespace: "); ok {
			at, _, _ = strings.Cut(after, "\n")
		}
		in[at] += document + "\n---\n"
	}
	for _, namespace := range slices.Sorted(maps.Keys(in)) {
		out, err := c.kubectl(in[namespace], "-n", namespace, "apply", "--dry-run=server", "-o", "json", "-f", "-")
		if err != nil {
			t.Fatal(err)
		}
		var list struct{ Items []json.RawMessage }
		if err := json.Unmarshal([]byte(out), &list); err != nil {
			t.Fatal(err)
		}
		if list.Items == nil { // a single object is not returned as a List
			list.Items = []json.RawMessage{json.RawMessage(out)}
		}
		for _, item := range list.Items {
			var m manifest
			var spec bytes.Buffer
			if err := json.Unmarshal(item, &m); err != nil {
				t.Fatal(err)
			}
			if m.Spec != nil {
				if err := json.Compact(&spec, m.Spec); err != nil {
					t.Fatal(err)
				}
				m.Spec = spec.Bytes()
			}
			all = append(all, m)
		}
	}
	return all
}

// render renders the chart and returns the objects as the API server would
// store them.
func (c *cluster) render(t *testing.T, namespace string, values ...string) []manifest {
	t.Helper()
	args := []string{"template", "weir", root + "/chart", "-n", namespace, "--kube-version", "1.35"}
	for _, v := range values {
		args = append(args, "--set", v)
	}
	return c.dryRun(t, namespace, c.helm(t, args...))
}

func find(all []manifest, kind, name string) *manifest {
	for i := range all {
		if all[i].Kind == kind && (name == "" || all[i].Metadata.Name == name) {
			return &all[i]
		}
	}
	return nil
}

// containerSpec is the first container of a Deployment.
type containerSpec struct {
	Image, ImagePullPolicy string
	Env                    []struct{ Name, Value string }
}

func (m *manifest) container(t *testing.T) containerSpec {
	t.Helper()
	var spec struct {
		Template struct {
			Spec struct{ Containers []containerSpec }
		}
	}
	if err := json.Unmarshal(m.Spec, &spec); err != nil {
		t.Fatal(err)
	}
	return spec.Template.Spec.Containers[0]
}

func (c containerSpec) env(name string) string {
	for _, e := range c.Env {
		if e.Name == name {
			return e.Value
		}
	}
	return ""
}

// The API server accepts the objects of the chart for every option, and the
// RBAC rules are the same in Roles and ClusterRoles. A test of internal/kube
// compares the rules of deploy/weir.yaml with the requests that weir sends.
func TestChartRenders(t *testing.T) {
	c := requireNode(t)
	own, a, b := c.namespace(t, "e2e-chart"), c.namespace(t, "e2e-chart-a"), c.namespace(t, "e2e-chart-b")
	c.k(t, "apply", "-f", "testdata/monitoring-crds.yaml")
	c.k(t, "wait", "--for=condition=Established", "-f", "testdata/monitoring-crds.yaml")

	plain := c.render(t, own)
	functionsRole, ownRole := find(plain, "Role", "weir-functions"), find(plain, "Role", "weir")
	if functionsRole == nil || ownRole == nil || find(plain, "ClusterRole", "") != nil {
		t.Fatal("expected two Roles and no ClusterRole by default")
	}
	bound := func(all []manifest, kind string) (namespaces []string) {
		for _, m := range all {
			if m.Kind == "RoleBinding" && m.RoleRef.Kind == kind {
				namespaces = append(namespaces, m.Metadata.Namespace)
			}
		}
		return namespaces
	}
	for name, tc := range map[string]struct {
		values []string
		check  func(all []manifest) string
	}{
		"the defaults": {nil, func(all []manifest) string {
			d := find(all, "Deployment", "weir").container(t)
			for _, kind := range []string{"Secret", "PodDisruptionBudget", "Service", "ServiceAccount"} {
				if find(all, kind, "") == nil {
					return "no " + kind
				}
			}
			if find(all, "ServiceMonitor", "") != nil {
				return "an unexpected ServiceMonitor"
			}
			if !strings.HasPrefix(d.Image, "ghcr.io/weir-run/weir:") || strings.HasSuffix(d.Image, ":latest") || d.env("WEIR_NAMESPACE") != "" {
				return fmt.Sprintf("image %s, WEIR_NAMESPACE %q", d.Image, d.env("WEIR_NAMESPACE"))
			}
			return ""
		}},
		"its own namespace in a list": {[]string{"namespaces={" + own + "}"}, func(all []manifest) string {
			if find(all, "ClusterRole", "") != nil {
				return "a ClusterRole for the release's own namespace"
			}
			return ""
		}},
		"other namespaces": {[]string{"namespaces={" + a + "," + b + "}"}, func(all []manifest) string {
			role := find(all, "ClusterRole", own+"-weir-functions")
			if role == nil || !reflect.DeepEqual(role.Rules, functionsRole.Rules) {
				return "no ClusterRole with the Role's rules"
			}
			if in := bound(all, "ClusterRole"); !slices.Equal(in, []string{a, b}) {
				return fmt.Sprintf("bound in %v", in)
			}
			if in := bound(all, "Role"); !slices.Equal(in, []string{own}) || find(all, "ClusterRoleBinding", "") != nil {
				return fmt.Sprintf("Role bound in %v, or a ClusterRoleBinding", in)
			}
			if env := find(all, "Deployment", "weir").container(t).env("WEIR_NAMESPACE"); env != a+","+b {
				return "WEIR_NAMESPACE=" + env
			}
			return ""
		}},
		"all namespaces": {[]string{"namespaces={*}"}, func(all []manifest) string {
			role, binding := find(all, "ClusterRole", own+"-weir-functions"), find(all, "ClusterRoleBinding", "")
			if role == nil || !reflect.DeepEqual(role.Rules, functionsRole.Rules) || binding == nil || binding.RoleRef.Name != role.Metadata.Name {
				return "no ClusterRole with the Role's rules, bound"
			}
			if env := find(all, "Deployment", "weir").container(t).env("WEIR_NAMESPACE"); env != "*" {
				return "WEIR_NAMESPACE=" + env
			}
			if role := find(all, "Role", "weir"); role == nil || !reflect.DeepEqual(role.Rules, ownRole.Rules) {
				return "the Role in the release's own namespace has other rules"
			}
			return ""
		}},
		"one replica": {[]string{"replicas=1"}, func(all []manifest) string {
			if find(all, "PodDisruptionBudget", "") != nil {
				return "a PodDisruptionBudget, which would block the eviction of the only pod"
			}
			return ""
		}},
		"an existing Secret": {[]string{"auth.existingSecret=mine", "auth.user=me"}, func(all []manifest) string {
			if find(all, "Secret", "") != nil || !strings.Contains(string(find(all, "Deployment", "weir").Spec), `"secretName":"mine"`) {
				return "a new Secret, or the existing one is not mounted"
			}
			return ""
		}},
		"monitoring": {[]string{"podMonitor.enabled=true", "prometheusRule.enabled=true", "grafanaDashboards.enabled=true", "namespaces={" + a + "}"}, func(all []manifest) string {
			pods, rules, dashboards := find(all, "PodMonitor", ""), find(all, "PrometheusRule", ""), find(all, "ConfigMap", "weir-dashboards")
			if pods == nil || !strings.Contains(string(pods.Spec), a) || rules == nil || !strings.Contains(string(rules.Spec), `"alert":"WeirHasNoLeader"`) {
				return "no PodMonitor for the namespace, or no alerts"
			}
			if dashboards == nil || len(dashboards.Data) != 4 || !json.Valid([]byte(dashboards.Data["weir-scaling.json"])) {
				return "no ConfigMap with four dashboards"
			}
			return ""
		}},
		"a ServiceMonitor": {[]string{"serviceMonitor.enabled=true", "serviceMonitor.interval=7s", "serviceMonitor.labels.release=prometheus"}, func(all []manifest) string {
			m := find(all, "ServiceMonitor", "weir")
			if m == nil || m.Metadata.Labels["release"] != "prometheus" {
				return "no ServiceMonitor with the label"
			}
			var monitor struct {
				Selector  struct{ MatchLabels map[string]string }
				Endpoints []struct{ Port, Interval string }
			}
			var service struct{ Ports []struct{ Name string } }
			s := find(all, "Service", "weir-metrics")
			if json.Unmarshal(m.Spec, &monitor) != nil || json.Unmarshal(s.Spec, &service) != nil {
				return "the ServiceMonitor or the Service does not parse"
			}
			for name, value := range monitor.Selector.MatchLabels {
				if s.Metadata.Labels[name] != value {
					return "it does not select the metrics Service by " + name
				}
				if other := find(all, "Service", "weir"); name == "app.kubernetes.io/component" && other.Metadata.Labels[name] == value {
					return "it selects the other Service too"
				}
			}
			if monitor.Endpoints[0].Port != service.Ports[0].Name || monitor.Endpoints[0].Interval != "7s" {
				return fmt.Sprintf("endpoints %v", monitor.Endpoints)
			}
			return ""
		}},
		"all optional objects disabled": {[]string{"networkPolicy.enabled=false", "podDisruptionBudget.enabled=false", "topologySpread=false", "resources.limits=null"}, func(all []manifest) string {
			if find(all, "NetworkPolicy", "") != nil || find(all, "PodDisruptionBudget", "") != nil {
				return "a NetworkPolicy or a PodDisruptionBudget"
			}
			return ""
		}},
		"everything else": {[]string{"env.WEIR_LOG_FORMAT=json", "env.WEIR_HOLD_REQUESTS=7", "imagePullSecrets[0].name=pull", "priorityClassName=system-cluster-critical",
			"nodeSelector.disk=ssd", "tolerations[0].operator=Exists", "podLabels.team=x", "podAnnotations.note=y", "service.type=NodePort",
			"service.annotations.a=b", "serviceAccount.annotations.c=d", "networkPolicy.metricsFrom[0].namespaceSelector.matchLabels.name=monitoring",
			"networkPolicy.from[0].podSelector.matchLabels.app=proxy",
			"affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
			"affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].key=k",
			"affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].operator=Exists"}, func(all []manifest) string {
			d := find(all, "Deployment", "weir")
			if d.container(t).env("WEIR_LOG_FORMAT") != "json" || d.container(t).env("WEIR_HOLD_REQUESTS") != "7" {
				return "the settings are missing in the container"
			}
			for _, want := range []string{`"disk":"ssd"`, `"name":"pull"`, `"team":"x"`, `"note":"y"`, "system-cluster-critical"} {
				if !strings.Contains(string(d.Spec), want) {
					return "no " + want
				}
			}
			if !strings.Contains(string(find(all, "NetworkPolicy", "").Spec), `"name":"monitoring"`) {
				return "the NetworkPolicy does not allow requests for metrics"
			}
			return ""
		}},
	} {
		t.Run(name, func(t *testing.T) {
			if problem := tc.check(c.render(t, own, tc.values...)); problem != "" {
				t.Error(problem)
			}
		})
	}
}

// The manifests for users without helm are generated from the chart, and the
// API server accepts them.
func TestManifestsMatchTheChart(t *testing.T) {
	c := requireNode(t)
	generated := filepath.Join(t.TempDir(), "weir.yaml")
	cmd := exec.Command(root+"/deploy/make.sh", generated)
	cmd.Env = append(os.Environ(), "HELM="+c.helmBin, "HELM_CACHE_HOME="+c.home, "HELM_CONFIG_HOME="+c.home, "HELM_DATA_HOME="+c.home)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	want, err := os.ReadFile(generated)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(root + "/deploy/weir.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != string(want) {
		t.Error("deploy/weir.yaml is not what deploy/make.sh writes: run make deploy")
	}

	const namespace = "weir" // as in the file's first lines
	c.namespaces = append(c.namespaces, namespace)
	c.k(t, "create", "namespace", namespace)
	all := c.dryRun(t, namespace, string(got))
	for _, m := range all {
		if m.Metadata.Namespace != namespace {
			t.Errorf("%s %s is in namespace %q", m.Kind, m.Metadata.Name, m.Metadata.Namespace)
		}
	}
	if len(all) < 10 {
		t.Errorf("%d objects", len(all))
	}
	function, err := os.ReadFile(root + "/deploy/function.yaml")
	if err != nil {
		t.Fatal(err)
	}
	c.dryRun(t, namespace, string(function))
}

// weir serves the functions of the listed namespaces only, or of all
// namespaces.
func TestOtherNamespaces(t *testing.T) {
	c := requireNode(t)
	listed, other := c.namespace(t, "e2e-listed"), c.namespace(t, "e2e-other")
	for _, namespace := range []string{listed, other} {
		text, err := json.Marshal(scaleToZero("there", nil).manifest(c))
		if err != nil {
			t.Fatal(err)
		}
		c.apply(t, namespace, string(text))
	}
	r := c.install(t, "e2e-wide", "namespaces={"+listed+"}")
	t.Cleanup(func() { c.helm(t, "uninstall", "weir", "-n", r.namespace, "--wait", "--timeout", waitTimeout.String()) })
	w := r.instances(t, 2)[0]
	for path, status := range map[string]int{"/function/there." + listed: 200, "/function/there." + other: 404, "/function/there": 200} {
		if a := send(t, "GET", w.url+path, "", nil); a.status != status {
			t.Errorf("%s, serving namespace %s: %d, want %d: %.200q", path, listed, a.status, status, a.body)
		}
	}
	r.helm(t, "upgrade", "namespaces={*}")
	w = r.instances(t, 2)[0]
	eventually(t, "functions of all namespaces", func() error { return expectHello(w.url + "/function/there." + other) })
}

// schema is the part of a JSON Schema that names values.
type schema struct {
	Properties map[string]schema
}

// The schema rejects names that it does not list, so it must list every value
// of values.yaml and nothing else. This needs no cluster.
func TestSchemaListsEveryValue(t *testing.T) {
	text, err := os.ReadFile(root + "/chart/values.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	var s schema
	if err := json.Unmarshal(text, &s); err != nil {
		t.Fatal(err)
	}
	delete(s.Properties, "global") // added by helm
	delete(s.Properties["resources"].Properties, "claims")
	if text, err = os.ReadFile(root + "/chart/values.yaml"); err != nil {
		t.Fatal(err)
	}
	var values map[string]any
	if err := yaml.Unmarshal(text, &values); err != nil {
		t.Fatal(err)
	}
	var compare func(where string, s schema, values map[string]any)
	compare = func(where string, s schema, values map[string]any) {
		if s.Properties == nil {
			return // the user chooses these names
		}
		if inSchema, inValues := slices.Sorted(maps.Keys(s.Properties)), slices.Sorted(maps.Keys(values)); !slices.Equal(inSchema, inValues) {
			t.Errorf("%s: the schema has %q, values.yaml has %q", where, inSchema, inValues)
		}
		for name, value := range values {
			if inner, ok := value.(map[string]any); ok {
				compare(where+name+".", s.Properties[name], inner)
			}
		}
	}
	compare("", s, values)
}

// The chart rejects invalid values and names them, and passes numbers from a
// file to weir unchanged. This needs helm but no cluster.
//
//test:slow
func TestChartRejectsInvalidValues(t *testing.T) {
	helm, err := program("helm")
	if err != nil {
		t.Skip("no helm: make e2e-smoke-deps installs one")
	}
	home := t.TempDir()
	template := func(release string, args ...string) (string, error) {
		cmd := exec.Command(helm, append([]string{"template", release, root + "/chart", "--kube-version", "1.35"}, args...)...)
		cmd.Env = append(os.Environ(), "HELM_CACHE_HOME="+home, "HELM_CONFIG_HOME="+home, "HELM_DATA_HOME="+home)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	for values, named := range map[string]string{
		"repicas=3":             "repicas",
		"replicas=-1":           "/replicas",
		"replicas=two":          "/replicas",
		"namespaces=fn":         "/namespaces",
		"namespaces={fn,B_c}":   "/namespaces/1",
		"store.nats.url=nats":   "/store/nats/url",
		"store.nats.replicas=2": "/store/nats/replicas",
		"store.size=10":         "/store/size",
		"drainInterval=5s":      "/drainInterval",
		"auth.user=a:b":         "/auth/user",
		"service.port=0":        "/service/port",
		"env.A=null,env.B={x}":  "/env/B",
	} {
		if out, err := template("weir", "--set", values); err == nil || !strings.Contains(out, named) {
			t.Errorf("--set %s: %v, %q, want an error that names %s", values, err, out, named)
		}
	}
	if out, err := template("weir.prod"); err == nil || !strings.Contains(out, `release name "weir.prod": expected`) {
		t.Errorf("a release name that is invalid for a Service: %v, %q", err, out)
	}
	file := filepath.Join(home, "values.yaml")
	if err := os.WriteFile(file, []byte("env: {WEIR_ASYNC_MAX_CALLS: 3000000, WEIR_HOLD_REQUESTS: 20000}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := template("weir", "-f", file)
	if err != nil {
		t.Fatal(err, out)
	}
	for _, want := range []string{`{name: WEIR_ASYNC_MAX_CALLS, value: "3000000"}`, `{name: WEIR_HOLD_REQUESTS, value: "20000"}`} {
		if !strings.Contains(out, want) {
			t.Errorf("missing: %s", want)
		}
	}
}
